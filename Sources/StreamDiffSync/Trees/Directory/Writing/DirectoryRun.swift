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

  /// - Parameter hashesPieces: false if their keys are known to be right.
  /// - Throws: what `DirectoryKey.init(decoding:)` throws.
  init(_ operations: EncodedOperations, hashesPieces: Bool = true) throws(FileError) {
    self.operations = operations
    let bytes = operations.bytes.span
    var decoded: [(key: DirectoryKey, value: Range<Int>?)] = []
    decoded.reserveCapacity(operations.count)
    var hashed: [Range<Int>] = []
    for operation in operations {
      let key = try DirectoryKey(decoding: bytes.extracting(operation.key), after: decoded.last?.key)
      decoded.append((key, operation.kind == .put ? operation.value : nil))
      if case .piece = key.tail, !hashesPieces { continue }
      if operation.kind == .put, key.tail != .record { hashed.append(operation.value) }
    }
    var digests = SHA256.digests(of: bytes.bytes, in: hashed).makeIterator()
    let values = decoded.compactMap { key, value -> Value? in
      guard let value else { return nil }
      return switch key.tail {
      case .record: Value(tail: key.tail, range: value, isIntact: true)
      case .piece where !hashesPieces: Value(tail: key.tail, range: value, isIntact: true)
      case .page(let digest), .piece(let digest):
        Value(tail: key.tail, range: value, isIntact: digests.next() == digest)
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
