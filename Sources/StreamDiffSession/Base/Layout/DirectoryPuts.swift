package import StreamDiffCore

/// The check that a server makes before it logs operations on a directory keyspace.
///
/// A malformed key, record or page, or content without the digest in its key, ends a push or a mirror with
/// INVALID_ARGUMENT. Entries that are in the log already are not checked, and neither are restores, reverts and
/// repairs.
package enum DirectoryPuts {
  /// Reads each put with the decoders of a pull. Deletions are not checked, so that a client can remove an invalid entry
  /// that is stored already. Neither is the fit between entries: a push sends pieces before their record.
  ///
  /// - Throws: `.protocolViolation` for the first put that a pull would refuse.
  package static func check(_ operations: EncodedOperations, in keyspace: KeyspaceName)
    throws(SyncProtocolError)
  {
    func refusal(of put: OperationLayout, _ cause: String, hint: String = "") -> SyncProtocolError {
      let key: String = printable(operations.bytes[put.key].prefix(shownKeyBytes))
      let more: String = put.key.count > shownKeyBytes ? "…" : ""
      return SyncProtocolError(
        .protocolViolation,
        "keyspace \(keyspace) holds a directory, and no pull could read the entry \"\(key)\(more)\" (\(cause)): "
          + hint + "write files with `streamdiff push`, and other keys to a plain keyspace; "
          + "if the source has this entry, delete it there")
    }

    var previous: DirectoryKey?
    var contents: [(put: OperationLayout, digest: Digest)] = []
    for put in operations where put.kind == .put {
      do throws(FileError) {
        let key: DirectoryKey = try decode(put, in: operations.bytes, after: previous)
        previous = key
        switch key.tail {
        case .record, .piece: break
        case .page(let digest): contents.append((put, digest))
        }
      } catch {
        throw refusal(of: put, error.detail)
      }
    }
    if !operations.hasVerifiedPieces { contents += operations.pieces.lazy.map { ($0.put, $0.digest) } }
    let ranges: [Range<Int>] = contents.map { $0.put.value }
    let bytes = operations.bytes.span
    let digests: [Digest] = SHA256.digests(of: bytes.bytes, in: ranges)
    for (content, digest) in zip(contents, digests) where content.digest != digest {
      throw refusal(
        of: content.put, "content that does not have the digest in its key",
        hint: "if a file has changed during a push, push again; otherwise ")
    }
  }

  /// Keeps a message within the size of a gRPC status.
  private static let shownKeyBytes: Int = 100

  /// Decodes the key, and the value of a record or a page.
  private static func decode(_ put: OperationLayout, in operations: [UInt8], after previous: DirectoryKey?)
    throws(FileError) -> DirectoryKey
  {
    let bytes = operations.span
    let key = try DirectoryKey(decoding: bytes.extracting(put.key), after: previous)
    switch key.tail {
    case .record: _ = try DirectoryRecord(decoding: Array(operations[put.value]), path: key.path)
    case .page:
      guard PieceList.decode(page: Array(operations[put.value])) != nil else {
        throw FileError(.malformed, "a part that is no list of pieces")
      }
    case .piece: break
    }
    return key
  }
}
