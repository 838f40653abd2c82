import StreamDiffCore

/// A run of operations on a directory keyspace, with its keys decoded and its pieces and pages hashed. Making one touches no
/// file, so it overlaps with the writing of earlier runs.
struct DirectoryRun: Sendable {
  struct Value: Sendable {
    let tail: DirectoryKey.Tail
    /// Offsets in the encoded operations.
    let range: Range<Int>
    /// False for a piece or page that does not have the digest in its key.
    let isIntact: Bool
    /// The CRC32C of a piece; `nil` for a record or a page.
    var checksum: CRC32C?

    func bytes(in operations: UnsafeRawBufferPointer) -> UnsafeRawBufferPointer {
      UnsafeRawBufferPointer(rebasing: operations[range])
    }
  }

  typealias Values = ArraySlice<Value>

  enum Step: Sendable {
    /// A record, a page, or consecutive pieces of one file.
    case put(path: [UInt8], Values)
    case delete(DirectoryKey)
  }

  let operations: EncodedOperations
  private(set) var steps: [Step] = []

  /// - Throws: what `DirectoryKey.init(decoding:)` throws.
  init(_ received: EncodedOperations) throws(FileError) {
    var operations = received
    operations.listPieces()
    self.operations = operations
    let hashesPieces = !operations.hasVerifiedPieces
    let bytes = operations.bytes.span
    var decoded: [(key: DirectoryKey, value: Range<Int>?)] = []
    decoded.reserveCapacity(operations.count)
    var hashed: [Range<Int>] = []
    hashed.reserveCapacity(operations.count)
    for operation in operations {
      let key = try DirectoryKey(decoding: bytes.extracting(operation.key), after: decoded.last?.key)
      decoded.append((key, operation.kind == .put ? operation.value : nil))
      if case .piece = key.tail, !hashesPieces { continue }
      if operation.kind == .put, key.tail != .record { hashed.append(operation.value) }
    }
    var digests = SHA256.digests(of: bytes.bytes, in: hashed).makeIterator()
    var pieces = operations.pieces.makeIterator()
    var values: [Value] = []
    values.reserveCapacity(decoded.count)
    for case (let key, let range?) in decoded {
      switch key.tail {
      case .record: values.append(Value(tail: key.tail, range: range, isIntact: true))
      case .page(let digest):
        values.append(Value(tail: key.tail, range: range, isIntact: digests.next() == digest))
      case .piece(let digest):
        let isIntact = !hashesPieces || digests.next() == digest
        values.append(
          Value(tail: key.tail, range: range, isIntact: isIntact, checksum: pieces.next()?.checksum))
      }
    }
    var next = 0
    for (key, value) in decoded {
      guard value != nil else {
        steps.append(.delete(key))
        continue
      }
      next += 1
      if case .piece = key.tail, case .put(key.path, let earlier)? = steps.last,
        case .piece = earlier[earlier.startIndex].tail
      {
        steps[steps.count - 1] = .put(path: key.path, values[earlier.startIndex..<next])
      } else {
        steps.append(.put(path: key.path, values[next - 1..<next]))
      }
    }
  }
}
