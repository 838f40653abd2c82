/// Cuts whole messages into the chunks of a sync session, so that they share its codecs, history and checksums.
///
/// Each message is one patch: puts whose values, joined in order, are the message. Their keys carry no meaning.
package struct MessageChunkWriter: ~Copyable {
  private var writer = ChunkWriter()
  private var isWithinMessage = false

  package init() {}

  /// How the last chunk was encoded.
  package var encoding: ChunkEncoding { writer.encoding }

  /// The last plain bytes that were put into chunks: a sample for a `CodecProbe`.
  package mutating func recentPlain(_ limit: Int) -> [UInt8] { writer.recentPlain(limit) }

  /// Starts a message. All chunks of the previous one must have been taken.
  package mutating func begin(_ message: [UInt8]) throws(OperationError) {
    precondition(!isWithinMessage, "the previous message has chunks left")
    let key: [UInt8] = [0]
    for start in stride(from: 0, to: message.count, by: Limits.valueBytes) {
      let end = min(message.count, start + Limits.valueBytes)
      try writer.append(put: key.span, expecting: .any, value: message.span.extracting(start..<end))
    }
    isWithinMessage = true
  }

  /// - Returns: `nil` after the message's last chunk.
  package mutating func nextChunk(settings: ChunkSettings) throws(SyncProtocolError) -> Chunk? {
    guard isWithinMessage, let chunk = try writer.nextChunk(settings: settings, ending: true) else {
      return nil
    }
    isWithinMessage = !chunk.isLast
    return chunk
  }
}

/// Rebuilds the messages of a `MessageChunkWriter`. A message has at most `Limits.messageBytes`.
package struct MessageChunkReader: ~Copyable {
  private var reader = ChunkReader()
  private var message: [UInt8] = []

  package init() {}

  /// - Returns: the message that this chunk completes, if any.
  /// - Throws: `SyncProtocolError`; the reader is unusable afterwards.
  package mutating func receive(_ chunk: Chunk) throws(SyncProtocolError) -> [UInt8]? {
    for run in try reader.receive(chunk) {
      let bytes = run.operations.bytes
      for operation in run.operations {
        guard operation.kind == .put else { throw .violation("a chunked message consists of puts only") }
        guard message.count + operation.value.count <= Limits.messageBytes else {
          throw SyncProtocolError(.limit, "a chunked message exceeds \(Limits.messageBytes) bytes")
        }
        message.append(contentsOf: bytes[operation.value])
      }
    }
    return chunk.isLast ? exchange(&message, with: []) : nil
  }
}

extension ChunkEncoding {
  /// Whether compressing a message that a client waits for is likely to save time.
  ///
  /// Below 256 bytes the chunk header takes what the codec saves. Below 32 KiB a nearby peer has the message before
  /// another thread has compressed it.
  /// - Parameter rtt: the smoothed round trip. Up to 40 ms of it may be a delayed TCP acknowledgement; more is a queue.
  package func paysOff(forMessageOf bytes: Int, minRTT: Duration, rtt: Duration) -> Bool {
    let isFast = minRTT < .milliseconds(5) && rtt < .milliseconds(50)
    return codec != .none && bytes >= (isFast ? 32 << 10 : 256)
  }
}
