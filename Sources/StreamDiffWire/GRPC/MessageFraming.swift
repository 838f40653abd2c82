import DequeModule
public import NIOCore

/// Splits a stream's payload into messages, and computes the flow-control credit to return for it.
///
/// A message within one buffer is a slice of it; one that spans buffers is copied once. The memory is bounded by the
/// stream's window and one message of `limit` bytes.
public struct MessageDeframer: Sendable {
  private let limit: Int
  private var chunk = ByteBuffer()
  private var waiting = Deque<ByteBuffer>()
  /// The received part of the current message's prefix: big-endian, in the low bytes.
  private var prefix: UInt64 = 0
  private var prefixCount = 0
  /// The received part of the current message, whose prefix is complete. `missing` bytes have not arrived.
  private var assembly = ByteBuffer()
  /// The received part of the current message's first field, if that is split off. `assembly` has what follows it.
  private var field: [UInt8] = []
  private var fieldLength = 0
  private var length = 0
  private var missing = 0

  private var released = 0
  private var credited = 0

  /// - Parameter limit: the size of the largest acceptable message, in bytes.
  public init(limit: Int) { self.limit = limit }

  public mutating func append(_ bytes: ByteBuffer) {
    if chunk.readableBytes == 0 {
      chunk = bytes
    } else if bytes.readableBytes > 0 {
      waiting.append(bytes)
    }
  }

  /// Returns the next complete message, without its prefix; `nil` until it has arrived.
  ///
  /// - Throws: the errors of `MessagePrefix`. End the call then, since nothing more can be read.
  public mutating func next() throws(WireError) -> ByteBuffer? { try next(splitting: false)?.joined() }

  /// - Parameter splitting: whether a message that spans buffers may be split. The memory for its first field, at most
  ///   1 MiB, is then allocated before the field has arrived.
  package mutating func next(splitting: Bool) throws(WireError) -> SplitMessage? {
    // The reader of the socket can use its buffer again only if no slice of it is left.
    defer { if chunk.readableBytes == 0 { chunk = ByteBuffer() } }
    while true {
      if prefixCount < MessagePrefix.size {
        guard try readPrefix() else { return nil }
        if chunk.readableBytes >= length, let message = chunk.readSlice(length: length) {
          prefixCount = 0
          return SplitMessage(message)
        }
        missing = length
      }
      if chunk.readableBytes == 0 {
        guard let next = waiting.popFirst() else { return nil }
        chunk = next
      }
      if splitting, missing == length { beginField() }
      if field.count < fieldLength { assembleField() } else { assemble() }
      if missing == 0 { return takeAssembled() }
    }
  }

  private mutating func takeAssembled() -> SplitMessage {
    let message = fieldLength > 0 ? SplitMessage(leadingField: field, rest: assembly) : SplitMessage(assembly)
    (assembly, field, fieldLength, prefixCount) = (ByteBuffer(), [], 0, 0)
    return message
  }

  private mutating func beginField() {
    guard let count = LeadingField.length(atStartOf: chunk), LeadingField.keyBytes + count <= length else {
      return
    }
    chunk.moveReaderIndex(forwardBy: LeadingField.keyBytes)
    missing -= LeadingField.keyBytes
    fieldLength = count
    field.reserveCapacity(count)
  }

  private mutating func assembleField() {
    guard let piece = chunk.readSlice(length: min(fieldLength - field.count, chunk.readableBytes)) else {
      return
    }
    piece.withUnsafeReadableBytes { field.append(contentsOf: $0) }
    missing -= piece.readableBytes
  }

  private mutating func readPrefix() throws(WireError) -> Bool {
    if prefixCount == 0, let (flag, count) = chunk.readMultipleIntegers(as: (UInt8, UInt32).self) {
      prefixCount = MessagePrefix.size
      length = try MessagePrefix(flag: flag, length: count, limit: limit).length
      return true
    }
    while prefixCount < MessagePrefix.size {
      guard let byte = chunk.readInteger(as: UInt8.self) else {
        guard let next = waiting.popFirst() else { return false }
        chunk = next
        continue
      }
      prefix = prefix << 8 | UInt64(byte)
      prefixCount += 1
    }
    let (flag, count) = (UInt8(truncatingIfNeeded: prefix >> 32), UInt32(truncatingIfNeeded: prefix))
    length = try MessagePrefix(flag: flag, length: count, limit: limit).length
    return true
  }

  /// Copies the chunk's part of the current message. Capacity grows with the bytes that have arrived, not with the
  /// length that the prefix claims.
  private mutating func assemble() {
    let count = min(missing, chunk.readableBytes)
    let arrived = assembly.readableBytes + count
    if assembly.writableBytes < count {
      let room = min(assembly.readableBytes + missing, max(arrived * 8, 64 << 10))
      if assembly.storageCapacity == 0 {
        assembly = ByteBufferAllocator().buffer(capacity: room)
      } else {
        assembly.reserveCapacity(room)
      }
    }
    if var piece = chunk.readSlice(length: count) { assembly.writeBuffer(&piece) }
    missing -= count
  }

  /// Whether a message is incomplete: the end of the stream is then an error.
  public var isMidMessage: Bool {
    prefixCount > 0 || chunk.readableBytes > 0 || !waiting.isEmpty
  }

  // MARK: Credit

  /// The number of bytes of the current message that were copied from their chunks.
  private var partial: Int {
    prefixCount < MessagePrefix.size ? prefixCount : MessagePrefix.size + length - missing
  }

  /// Reports that the application has consumed a message.
  /// - Parameter messageBytes: its size without the prefix.
  public mutating func release(messageBytes: Int) { released += MessagePrefix.size + messageBytes }

  /// Returns the credit to give back to the peer now (`HTTP2Session.consumed`): for released messages, and for the
  /// received part of an incomplete one, since a message larger than the window could otherwise never complete. The
  /// peer is never more than the window and one message ahead of the application.
  public mutating func takeCredit() -> Int {
    let due = max(0, released + partial - credited)
    credited += due
    return due
  }
}

/// The prefix of a gRPC message (Length-Prefixed-Message): byte 0 is the compressed flag, bytes 1 to 4 the big-endian
/// length.
public struct MessagePrefix: Hashable, Sendable {
  public static let size = 5

  public let length: Int

  /// - Parameter length: the size of the message, under 4 GiB.
  public init(length: Int) { self.length = length }

  /// - Throws: `.framing` for a compressed message, since only calls without an encoding are accepted; `.tooLarge`
  ///   for one over `limit` bytes.
  init(flag: UInt8, length: UInt32, limit: Int) throws(WireError) {
    guard flag <= 1 else { throw WireError(.framing, "compressed flag \(flag)") }
    guard flag == 0 else { throw WireError(.framing, "a compressed message without a grpc-encoding") }
    guard length <= limit else { throw WireError(.tooLarge, "a message of \(length) bytes exceeds \(limit)") }
    self.length = Int(length)
  }

  /// Writes the prefix of an uncompressed message at the start of `room`.
  ///
  /// - Returns: `size`.
  func store(to room: UnsafeMutableRawBufferPointer) -> Int {
    room[0] = 0
    room.storeBytes(of: UInt32(length).bigEndian, toByteOffset: 1, as: UInt32.self)
    return Self.size
  }
}
