private import DequeModule

/// Packs operations into chunks. A chunk may end anywhere within an operation.
///
/// Append operations until `bufferedBytes` reaches the chunk size, then take chunks until there is
/// none left; the buffer then stays below one operation and one chunk.
public struct ChunkWriter: ~Copyable {
  private var compressor: ChunkCompressor
  /// Plain bytes; those before `head` are in chunks already.
  private var buffer: [UInt8] = []
  private var head = 0
  /// Whether chunks have taken a part of what was buffered at once.
  private var isRest = false
  /// End offsets in `buffer` of the operations that are not completely in chunks.
  private var ends: Deque<Int> = []
  /// The last operation of which every byte is in a chunk that was taken.
  public private(set) var lastOrdinalTaken: Ordinal
  /// Some bytes of the operation after `lastOrdinalTaken` are in chunks.
  private var isWithinOperation = false
  /// The number of the last chunk taken; before the first one, that of the earlier connection's last chunk.
  public private(set) var lastSequence: UInt64

  /// The number of the last operation appended.
  public private(set) var lastOrdinal: Ordinal

  /// - Parameters:
  ///   - firstOrdinal: the number of the first operation, which follows the last that the receiver's hello names.
  ///   - lastSequence: the number of the last chunk on the session's previous connection.
  ///   - pool: has the compressor's contexts.
  public init(firstOrdinal: Ordinal = Ordinal(1), lastSequence: UInt64 = 0, pool: CodecPool = .node) {
    precondition(firstOrdinal > .zero, "ordinals start at 1")
    lastOrdinal = Ordinal(firstOrdinal.rawValue - 1)
    lastOrdinalTaken = lastOrdinal
    self.lastSequence = lastSequence
    compressor = ChunkCompressor(pool: pool)
  }

  /// Plain bytes that are in no chunk yet.
  public var bufferedBytes: Int { buffer.count - head }

  /// How the last chunk was encoded: below the requested level where the node lacked memory for that.
  public var encoding: ChunkEncoding { compressor.encoding }

  /// The last plain bytes of the chunks taken, at most 256 KiB: a sample for a `CodecProbe`.
  public mutating func recentPlain(_ limit: Int) -> [UInt8] { compressor.recentPlain(limit) }

  /// - Throws: `OperationError` for an empty key, or a key or value beyond `Limits`; nothing is appended.
  public mutating func append(
    put key: Span<UInt8>, expecting expectation: Expectation, value: Span<UInt8>
  ) throws(OperationError) {
    try OperationEncoding.append(put: key, expecting: expectation, value: value, to: &buffer)
    appended()
  }

  public mutating func append(
    put key: [UInt8], expecting expectation: Expectation, value: [UInt8]
  ) throws(OperationError) {
    try append(put: key.span, expecting: expectation, value: value.span)
  }

  public mutating func append(deleting key: [UInt8], expecting expectation: Expectation)
    throws(OperationError)
  {
    try OperationEncoding.append(deleting: key.span, expecting: expectation, to: &buffer)
    appended()
  }

  /// Whether the buffered bytes should leave in a short chunk before `operations` are appended. Otherwise the writer would
  /// copy a large batch behind them, and a chunk that ends within an operation would make the receiver copy it again.
  package func shouldFlush(before operations: EncodedOperations, settings: ChunkSettings) -> Bool {
    bufferedBytes > 0 && Self.sharesBatches(settings) && operations.bytes.count >= Self.sharedBytes
  }

  /// Appends operations that were encoded before. Where nothing is buffered, they become the buffer.
  public mutating func append(_ operations: EncodedOperations) {
    let start = buffer.count
    if buffer.isEmpty {
      buffer = operations.bytes
    } else {
      buffer.reserveRoom(for: operations.bytes.count)
      buffer.append(copying: operations.bytes.span)
    }
    for operation in operations { ends.append(start + operation.end) }
    lastOrdinal = lastOrdinal + UInt64(operations.count)
  }

  /// Appends a group. All its operations end with its last byte.
  package mutating func append(_ group: DeltaGroup) {
    buffer.append(DeltaGroup.kind)
    Varint.append(group.count, to: &buffer)
    Varint.append(group.body.count, to: &buffer)
    buffer += group.body
    for _ in 0..<group.count { appended() }
  }

  private mutating func appended() {
    ends.append(buffer.count)
    lastOrdinal = lastOrdinal + 1
  }

  /// Cuts, compresses and numbers the next chunk.
  /// - Parameters:
  ///   - flush: take all buffered bytes, even if they are less than a chunk.
  ///   - ending: the patch ends with the buffered bytes. The chunk with the end, which is empty where nothing
  ///     is buffered, has `isLast`; call until it is returned.
  /// - Returns: `nil` when too little is buffered and neither is requested, or when there is nothing to flush.
  /// - Throws: `SyncProtocolError` when the codec fails; the writer is unusable afterwards.
  public mutating func nextChunk(
    settings: ChunkSettings, flush: Bool = false, ending: Bool = false, rttMilliseconds: UInt32 = 0
  ) throws(SyncProtocolError) -> Chunk? {
    let count = min(settings.bytes, bufferedBytes)
    guard count >= minimum(settings) || ending || flush && count > 0 else { return nil }

    var chunk = try encode(count, as: settings.encoding)
    take(count)
    lastSequence += 1
    chunk.sequence = lastSequence
    chunk.rttMilliseconds = rttMilliseconds
    chunk.isLast = ending && bufferedBytes == 0
    chunk.header.wireCRC =
      chunk.header.codec == .none ? chunk.wireCRC(payload: chunk.header.plainCRC) : chunk.computedWireCRC
    return chunk
  }

  /// Bytes that are enough for a chunk. A large one that is not compressed may end with the buffer, before it has its full
  /// size: then it takes the buffer, and the receiver the payload, without a copy. A batch that has no room for its next value
  /// is half full at least, or nearly. What a full one has left over follows in a
  /// small one, so that the next batch finds the buffer empty.
  private func minimum(_ settings: ChunkSettings) -> Int {
    guard Self.sharesBatches(settings) else { return settings.bytes }
    return isRest ? 1 : settings.bytes / 2
  }

  /// Below this size, a copy costs less than another chunk.
  private static let sharedBytes = 64 << 10

  private static func sharesBatches(_ settings: ChunkSettings) -> Bool {
    settings.encoding.codec == .none && settings.bytes > sharedBytes
  }

  /// The next `count` plain bytes as a chunk that lacks its number and its wire checksum.
  private mutating func encode(_ count: Int, as encoding: ChunkEncoding) throws(SyncProtocolError) -> Chunk {
    let firstOrdinal = lastOrdinalTaken + (isWithinOperation ? 2 : 1)
    var payload: [UInt8] = []
    let taken = exchange(&buffer, with: [])
    defer { buffer = taken }
    let plain = unsafe taken.span.extracting(head..<head + count).bytes
    var header = ChunkHeader(
      firstOrdinal: firstOrdinal, plainLength: UInt32(count), plainCRC: CRC32C(plain), wireCRC: .empty)
    if count > 0 {
      do throws(CodecError) {
        guard encoding.codec != .none else {
          let payload =
            count == taken.count ? taken : [UInt8](copying: taken.span.extracting(head..<head + count))
          try compressor.pass(payload)
          return Chunk(header: header, sequence: 0, isLast: false, payload: payload)
        }
        let frame = try compressor.compress(plain, as: encoding, into: &payload)
        header.codec = compressor.encoding.codec
        header.isNewFrame = frame.isNewFrame
        header.prefixLength = UInt32(frame.prefixLength)
      } catch {
        throw SyncProtocolError(.resources, "compressing a chunk: \(error.detail)")
      }
    }
    return Chunk(header: header, sequence: 0, isLast: false, payload: payload)
  }

  /// Bytes already sent stay in the buffer until there are this many.
  private static let minimumMove = 64 << 10

  private mutating func take(_ count: Int) {
    head += count
    var end = isWithinOperation ? -1 : head - count
    while let next = ends.first, next <= head {
      ends.removeFirst()
      lastOrdinalTaken = lastOrdinalTaken + 1
      end = next
    }
    if end >= 0 { isWithinOperation = end < head }
    isRest = head < buffer.count
    if !isRest {
      buffer = []
    } else if head >= Self.minimumMove && head >= buffer.count / 2 {
      // So each byte moves at most once for each byte removed.
      // The rest must not keep the memory of what has left.
      buffer = [UInt8](copying: buffer.span.extracting(droppingFirst: head))
      for index in ends.indices { ends[index] -= head }
    } else {
      return
    }
    head = 0
  }
}
