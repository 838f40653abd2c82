package import StreamDiffCore

/// Reads what a command will read when it is applied. A single server proposes no command that would halt it.
extension StoredVersions {
  /// - Throws: `.damaged` if a draft could not save the values that the operations replace.
  package func checkReplacing(_ operations: EncodedOperations, in keyspace: KeyspaceRecord)
    throws(StorageError)
  {
    guard state.head != nil else { return }
    var hash = SHA256()
    for operation in operations where operation.expectation != .absent {
      try checkReplacing(Array(operations.bytes[operation.key]), in: keyspace, &hash)
    }
  }

  /// - Throws: `.damaged` if the next step of the work could not be applied.
  package func check(_ work: VersionCommand.Work, size: VersionCommand.StepSize, in keyspace: KeyspaceRecord)
    throws(StorageError)
  {
    guard let (layers, cursor) = state.nextRecords(of: work) else { return }
    let page = try entries.undoRecords(layers: layers, from: cursor, limit: Int(size.records), in: history)
    guard work == .revert else { return }
    var hash = SHA256()
    var bytes = 0
    for (key, record) in page.records where bytes < size.bytes {
      let restored = record.digest(of: key, using: &hash)
      if let replaced = try checkReplacing(key, in: keyspace, unless: restored, &hash) {
        bytes += replaced + (record.valueBytes ?? 0)
      }
    }
  }

  /// - Parameter unchanged: the digest with which the key would stay as it is.
  /// - Returns: the size of the value that is replaced, if there is one.
  @discardableResult
  private func checkReplacing(
    _ key: [UInt8], in keyspace: KeyspaceRecord, unless unchanged: Digest? = nil, _ hash: inout SHA256
  ) throws(StorageError) -> Int? {
    do throws(StorageError) {
      guard let stored = try entries.reads.digestRecord(at: StoreKey.prefix(.digests, keyspace.id) + key),
        stored.digest != unchanged
      else { return nil }
      let record = DigestRecord(key: key, digest: stored.digest, valueBytes: stored.valueBytes)
      if UndoRecord.valueDigest(inKeyOf: record, using: &hash) == nil {
        _ = try entries.value(of: key, in: keyspace)
      }
      return stored.valueBytes
    } catch  where error.code == .damaged {
      var refusal = error
      refusal.detail += "; the next version of keyspace \(keyspace.name) would have to save this value"
      if refusal.file == nil {
        refusal.detail += ": \(DamagedFile.remedy(in: keyspace.name)), or drop the keyspace"
      }
      throw refusal
    }
  }
}
