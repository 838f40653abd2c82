package import StreamDiffCore

/// Reads what a command will read when it is applied. The last copy of a state proposes no command that would halt it.
extension StoredVersions {
  /// - Throws: `.damaged` if a draft could not save the values that the operations replace.
  package func checkReplacing(
    _ operations: EncodedOperations, in keyspace: KeyspaceRecord, _ records: ReplacedRecords
  )
    throws(StorageError)
  {
    guard state.head != nil else { return }
    var hash = SHA256()
    for operation in operations where operation.expectation != .absent {
      try checkReplacing(Array(operations.bytes[operation.key]), in: keyspace, records, &hash)
    }
  }

  /// - Throws: `.damaged` if the next step of the work could not be applied.
  package func check(_ work: VersionCommand.Work, size: VersionCommand.StepSize, in keyspace: KeyspaceRecord)
    throws(StorageError)
  {
    guard let (layers, cursor) = state.nextRecords(of: work) else { return }
    let page = try entries.undoRecords(layers: layers, from: cursor, limit: Int(size.records), in: history)
    guard work != .forget else { return }
    var hash = SHA256()
    var bytes = 0
    let records = ReplacedRecords(of: .none, in: keyspace, entries)
    for (key, record) in page.records where bytes < size.bytes {
      if work == .revert {
        let restored = record.digest(of: key, using: &hash)
        guard let replaced = try checkReplacing(key, in: keyspace, records, unless: restored, &hash) else {
          continue
        }
        bytes += replaced
      }
      try checkRestoring(record, of: key, in: keyspace)
      bytes += record.valueBytes ?? 0
    }
  }

  /// - Parameter unchanged: the digest with which the key would stay as it is.
  /// - Returns: the size of the value that is replaced, or 0 for an absent key; `nil` if the key stays as it is.
  @discardableResult
  private func checkReplacing(
    _ key: [UInt8], in keyspace: KeyspaceRecord, _ records: ReplacedRecords, unless unchanged: Digest? = nil,
    _ hash: inout SHA256
  ) throws(StorageError) -> Int? {
    do throws(StorageError) {
      let stored = try records.record(of: key)
      guard stored?.digest != unchanged else { return nil }
      guard let stored else { return 0 }
      let record = DigestRecord(key: key, digest: stored.digest, valueBytes: stored.valueBytes)
      let isPiece = UndoRecord.valueDigest(inKeyOf: record, using: &hash) != nil
      if isPiece, staysInPlace(stored) { return stored.valueBytes }
      do throws(StorageError) { _ = try entries.value(of: key, in: keyspace) } catch
        where isPiece && error.provesLoss
      {
        // The history records the piece as lost.
      }
      return stored.valueBytes
    } catch  where error.code == .damaged {
      var refusal = error
      refusal.detail += "; a new version of keyspace \(keyspace.name) has to copy this value into the history"
      if refusal.file == nil {
        refusal.detail += ": \(DamagedFile.remedy(in: keyspace.name)), or drop the keyspace"
      }
      throw refusal
    }
  }

  private func checkRestoring(_ record: UndoRecord, of key: [UInt8], in keyspace: KeyspaceRecord)
    throws(StorageError)
  {
    guard case .separate(let digest, _, let layer) = record else { return }
    let saved = StoreKey.prefix(.digests, history.id) + HistoryKey.value(digest, savedIn: layer)
    do throws(StorageError) {
      if keyspace.kind == .directory, try entries.reads.digestRecord(at: saved).map(staysInPlace) == true {
        return
      }
      _ = try entries.oldValue(of: record, in: history)
    } catch {
      if !error.provesLoss { throw error.affecting(key, in: keyspace) }
    }
  }

  /// Whether a transaction shares the piece's place instead of reading it.
  private func staysInPlace(_ piece: StoredDigest) -> Bool {
    piece.place != nil && (entries.reads as? PackedReads)?.engine.packsHistory == true
  }
}
