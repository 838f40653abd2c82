import StreamDiffCore

/// Gathers operations on a directory keyspace into batches of about 1 MiB. Calls block.
struct DraftBatch {
  typealias Send = (EncodedOperations) throws -> Void

  private struct Copy {
    let key: [UInt8]
    let source: [UInt8]
    let expectation: Expectation
  }

  private static let maximumBytes: Int = 1 << 20
  /// What an operation takes at most besides its key and value.
  private static let overheadBytes: Int = 16

  private let base: LayeredSource.Base
  private var bytes: [UInt8] = []
  /// The operations that follow those in `bytes`. Their values are read together.
  private var copies: [Copy] = []
  /// The size and the number of all operations, including `copies`.
  private var size: Int = 0
  private var count: Int = 0
  /// The pieces that nobody has hashed yet, with the digests that their keys state.
  private var unhashed: [(value: Range<Int>, digest: Digest)] = []

  init(copyingFrom base: LayeredSource.Base) { self.base = base }

  /// - Parameter isHashed: whether the key is that of a piece, with a digest that was computed from the value.
  mutating func put(
    _ key: [UInt8], _ value: [UInt8], _ expectation: Expectation, isHashed: Bool, _ send: Send
  ) throws {
    try makeRoom(for: key.count + value.count, send)
    try readCopies()
    try append(key, value.span, expectation, isHashed: isHashed)
  }

  /// Puts the value that the base has under the key `source`.
  mutating func put(_ record: DigestRecord, copying source: [UInt8], _ expectation: Expectation, _ send: Send)
    throws
  {
    try makeRoom(for: record.key.count + record.valueBytes, send)
    copies.append(Copy(key: record.key, source: source, expectation: expectation))
  }

  mutating func delete(_ key: [UInt8], _ send: Send) throws {
    try makeRoom(for: key.count, send)
    try readCopies()
    try OperationEncoding.append(deleting: key, expecting: .any, to: &bytes)
  }

  /// - Throws: `RootPatchError` if a piece does not have the digest in its key.
  mutating func flush(_ send: Send) throws {
    try readCopies()
    guard count > 0 else { return }
    var operations = try EncodedOperations(exchange(&bytes, with: []))
    let pieces = exchange(&unhashed, with: [])
    (size, count) = (0, 0)
    guard SHA256.digests(of: pieces.map { operations.bytes[$0.value] }) == pieces.map(\.digest) else {
      throw RootPatchError("a piece does not have the digest in its key")
    }
    operations.hasVerifiedPieces = true
    try send(operations)
  }

  private mutating func makeRoom(for operationBytes: Int, _ send: Send) throws {
    let needed = operationBytes + Self.overheadBytes
    if size + needed > Self.maximumBytes || count == SessionLimits.batchOperations {
      let wasLarge = size > Self.maximumBytes / 2
      try flush(send)
      if wasLarge { bytes.reserveCapacity(Self.maximumBytes) }
    }
    size += needed
    count += 1
  }

  private mutating func readCopies() throws {
    guard !copies.isEmpty else { return }
    let (copies, base) = (exchange(&copies, with: []), base)
    try base.readValues(of: copies.map(\.source)) { index, value in
      try value.withUnsafeBytes {
        let copy = copies[index]
        try append(copy.key, $0.bindMemory(to: UInt8.self).span, copy.expectation, isHashed: false)
      }
    }
  }

  private mutating func append(
    _ key: [UInt8], _ value: Span<UInt8>, _ expectation: Expectation, isHashed: Bool
  ) throws {
    try OperationEncoding.append(put: key.span, expecting: expectation, value: value, to: &bytes)
    guard !isHashed, ContentID(key: key)?.isPiece == true else { return }
    let digest = Digest(copying: key.span.extracting(last: Digest.byteCount).bytes)
    unhashed.append((bytes.count - value.count..<bytes.count, digest))
  }
}
