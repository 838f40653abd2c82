/// Consecutive complete operations of a session.
public struct OperationRun: Hashable, Sendable {
  public var firstOrdinal: Ordinal
  public var operations: EncodedOperations
  /// Set for a sink: whether the seal follows. A patch whose last chunk is empty has no such run.
  package var endsPatch = false

  public init(firstOrdinal: Ordinal, operations: EncodedOperations) {
    self.firstOrdinal = firstOrdinal
    self.operations = operations
  }

  public var count: Int { operations.count }
  public var lastOrdinal: Ordinal { Ordinal(firstOrdinal.rawValue + UInt64(count) - 1) }
}

/// Consecutive operations of a session, as they arrive.
package enum PatchPart: Sendable {
  case run(OperationRun)
  case group(DeltaGroup, firstOrdinal: Ordinal)
}

/// Unpacks chunks into complete operations. It checks the checksum of a payload before it decodes, and that of the
/// plain bytes before it returns operations; memory stays below two chunks and one operation of full size,
/// and the 1.5 MiB of history that later chunks may refer to.
public struct ChunkReader: ~Copyable {
  /// The largest size of one run, so that a command around it stays within its limit.
  public static let runBytes = Limits.commandBytes - Limits.batchHeadBytes
  /// The most operations in one run. Applying them takes about 10 ms, during which other writes wait.
  package static let runOperations = 1024

  private var decompressor: ChunkDecompressor
  /// Plain bytes from the start of an operation that is incomplete.
  private var pending: [UInt8] = []
  /// `nil` before the first chunk, which may have any number: a sender continues to count after a reconnect.
  private var lastSequence: UInt64?

  /// The number of the last complete operation.
  public private(set) var lastOrdinal: Ordinal

  /// - Parameters:
  ///   - firstOrdinal: the number of the first operation, which follows the last that the receiver's hello names.
  ///   - pool: has the decompressor's contexts.
  public init(firstOrdinal: Ordinal = Ordinal(1), pool: CodecPool = .node) {
    precondition(firstOrdinal > .zero, "ordinals start at 1")
    lastOrdinal = Ordinal(firstOrdinal.rawValue - 1)
    decompressor = ChunkDecompressor(pool: pool)
  }

  /// Bytes of an operation whose rest has not arrived.
  public var pendingBytes: Int { pending.count }

  /// - Returns: the operations that this chunk completes, as runs of at most `runBytes` and `runOperations`.
  /// - Throws: `SyncProtocolError`; the reader is unusable afterwards.
  public mutating func receive(_ chunk: borrowing Chunk) throws(SyncProtocolError) -> [OperationRun] {
    try receive(chunk, takesDeltas: false).compactMap { if case .run(let run) = $0 { run } else { nil } }
  }

  /// Returns the runs and delta groups that this chunk completes. Without `takesDeltas`, a group is an error.
  package mutating func receive(_ chunk: borrowing Chunk, takesDeltas: Bool) throws(SyncProtocolError)
    -> [PatchPart]
  {
    let payloadCRC = CRC32C(chunk.payload)
    try check(chunk.header, sequence: chunk.sequence, wireCRC: chunk.wireCRC(payload: payloadCRC))
    var plain = exchange(&pending, with: [])
    let start = plain.count
    if chunk.header.plainLength > 0 {
      try decode(chunk, into: &plain)
    } else if !chunk.isLast {
      throw .violation("chunk \(chunk.sequence) is empty and does not end a patch")
    } else if !chunk.payload.isEmpty {
      throw .violation(
        "chunk \(chunk.sequence) has a payload of \(chunk.payload.count) bytes, but no plain bytes")
    }
    // Uncompressed, the plain bytes are the payload, which has been read once.
    let plainCRC =
      chunk.header.codec == .none
      ? payloadCRC : unsafe CRC32C(plain.span.extracting(droppingFirst: start).bytes)
    guard plainCRC == chunk.header.plainCRC else {
      throw SyncProtocolError(.dataLoss, "chunk \(chunk.sequence) decodes to other bytes than were sent")
    }
    let runs = try split(consume plain, roomForNext: Int(chunk.header.plainLength), takesDeltas: takesDeltas)
    if chunk.isLast, !pending.isEmpty {
      throw .violation("the patch ends within operation \(lastOrdinal.rawValue + 1)")
    }
    return runs
  }

  private mutating func check(_ header: ChunkHeader, sequence: UInt64, wireCRC: CRC32C)
    throws(SyncProtocolError)
  {
    guard wireCRC == header.wireCRC else {
      throw SyncProtocolError(
        .dataLoss, "chunk \(sequence) was damaged on the way: its checksum does not match")
    }
    guard sequence > 0, sequence < .max else { throw .violation("chunk \(sequence): numbers start at 1") }
    if let lastSequence, sequence != lastSequence + 1 {
      throw .violation("chunk \(sequence) after chunk \(lastSequence)")
    }
    guard header.plainLength <= Limits.chunkBytes else {
      throw SyncProtocolError(
        .limit, "chunk \(sequence) has \(header.plainLength) bytes; the limit is \(Limits.chunkBytes)")
    }
    let expected = lastOrdinal + (pending.isEmpty ? 1 : 2)
    guard header.firstOrdinal == expected else {
      throw .violation(
        "chunk \(sequence) starts at operation \(header.firstOrdinal.rawValue), not \(expected.rawValue)")
    }
    lastSequence = sequence
  }

  /// Appends the chunk's plain bytes. Uncompressed, and where nothing precedes them, they are the payload itself.
  private mutating func decode(_ chunk: borrowing Chunk, into plain: inout [UInt8]) throws(SyncProtocolError)
  {
    let header = chunk.header
    do throws(CodecError) {
      if header.codec == .none {
        try decompressor.pass(
          chunk.payload, isNewFrame: header.isNewFrame, prefixLength: Int(header.prefixLength),
          plainLength: Int(header.plainLength))
        guard !plain.isEmpty else { return plain = chunk.payload }
        plain.reserveRoom(for: chunk.payload.count)
        return plain.append(copying: chunk.payload.span)
      }
      plain.reserveRoom(for: Int(header.plainLength))
      unsafe try decompressor.decompress(
        chunk.payload.span.bytes, codec: header.codec, isNewFrame: header.isNewFrame,
        prefixLength: Int(header.prefixLength), plainLength: Int(header.plainLength), into: &plain)
    } catch {
      if error.code == .outOfMemory { throw SyncProtocolError(.resources, error.detail) }
      throw SyncProtocolError(.dataLoss, "chunk \(chunk.sequence) cannot be decoded: \(error.detail)")
    }
  }

  /// Returns the complete operations; the rest becomes `pending`. The common case returns the buffer itself and
  /// copies the short rest to a new one with room for the next chunk.
  private mutating func split(
    _ plain: consuming [UInt8], roomForNext room: Int, takesDeltas: Bool
  ) throws(SyncProtocolError) -> [PatchPart] {
    let parts = try Self.parts(of: plain.span, after: lastOrdinal, takesDeltas: takesDeltas)
    guard let last = parts.last else {
      pending = plain
      return []
    }
    let rest = plain.count - last.bytes.upperBound
    pending.reserveCapacity(rest > 0 ? rest + room : 0)
    pending.append(copying: plain.span.extracting(droppingFirst: last.bytes.upperBound))
    if parts.count == 1, !last.isGroup {
      if rest > 0 { plain.removeSubrange(last.bytes.upperBound...) }
      return [numbered(last, bytes: plain)]
    }
    return parts.map { part in
      numbered(part, bytes: [UInt8](copying: plain.span.extracting(part.bytes)))
    }
  }

  private typealias Part = (bytes: Range<Int>, count: Int, isGroup: Bool, hasDeadlines: Bool)

  /// Finds the complete operations from the start of `plain`, grouped to at most `runBytes`.
  private static func parts(
    of plain: Span<UInt8>, after last: Ordinal, takesDeltas: Bool
  ) throws(SyncProtocolError) -> [Part] {
    var parts: [Part] = []
    var (start, end, count, total) = (0, 0, 0, UInt64(0))
    var hasDeadlines = false
    do throws(OperationError) {
      while end < plain.count {
        if takesDeltas, plain[end] == DeltaGroup.kind {
          guard let group = try DeltaGroup.layout(in: plain, at: end) else { break }
          if count > 0 { parts.append((start..<end, count, false, hasDeadlines)) }
          parts.append((group.body, group.count, true, false))
          end = group.body.upperBound
          start = end
          count = 0
          hasDeadlines = false
          total += UInt64(group.count)
          continue
        }
        guard let operation = try OperationLayout(parsing: plain, at: end) else { break }
        if operation.end - start > runBytes || count == runOperations {
          parts.append((start..<end, count, false, hasDeadlines))
          (start, count, hasDeadlines) = (end, 0, false)
        }
        if operation.deadline != nil { hasDeadlines = true }
        end = operation.end
        count += 1
        total += 1
      }
    } catch {
      let ordinal = last.rawValue + total + 1
      throw SyncProtocolError(
        error.code == .tooLarge ? .limit : .protocolViolation, "operation \(ordinal): \(error.detail)")
    }
    if count > 0 { parts.append((start..<end, count, false, hasDeadlines)) }
    return parts
  }

  private mutating func numbered(_ part: Part, bytes: [UInt8]) -> PatchPart {
    let first = lastOrdinal + 1
    lastOrdinal = lastOrdinal + UInt64(part.count)
    guard !part.isGroup else {
      return .group(DeltaGroup(count: part.count, body: bytes), firstOrdinal: first)
    }
    return .run(
      OperationRun(
        firstOrdinal: first,
        operations: EncodedOperations(checked: bytes, count: part.count, hasDeadlines: part.hasDeadlines)))
  }
}
