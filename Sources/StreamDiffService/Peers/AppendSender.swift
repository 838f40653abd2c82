import NIOCore
import StreamDiffCore
import StreamDiffFiles
import StreamDiffTransport
import StreamDiffWire

/// Sends the bulk lane to a member. The controller decides how appends are encoded.
///
/// The leader's settings apply, so an operator sets them on every member. Without a backlog, an append below 256 bytes
/// leaves at once and uncompressed, and so does one below 32 KiB if the round trip is under 5 ms.
final class AppendSender: Sendable {
  /// The member's address, HOST:PORT.
  let address: String
  let tuning = SessionTuning()
  private let stream: any PeerStream
  private let sender: AdaptiveSender
  private let recipient: PatchRecipient

  init(
    to address: String, on stream: any PeerStream, settings: AdaptationSettings, recipient: PatchRecipient
  ) {
    self.recipient = recipient
    self.address = address
    self.stream = stream
    tuning.change(to: settings)
    sender = AdaptiveSender(tuning: tuning)
  }

  var node: NodeID { recipient.node }
  var meter: SyncMeter { sender.meter }

  /// The kernel's measurements of the connection.
  func sample() async -> LinkSample? { await stream.link.sample(measuring: false).kernel }

  /// Sends a message at once unless it has to wait or to be compressed. Runs on the node's thread.
  func offer(_ element: PeerQueue.Element) -> Bool {
    guard let entries = element.entries else { return stream.offer(element.encode()) }
    guard !sender.wantsChunks(forMessageOf: entries.payloadBytes), !recipient.mayPatch(entries) else {
      return false
    }
    let message = element.encode()
    guard stream.offer(message) else { return false }
    expectAnswer(to: entries)
    sender.sentPlain(message.readableBytes)
    return true
  }

  /// Sends what `offer` has left in the queue, until the task is cancelled or the connection fails.
  /// - Parameter delivered: called whenever the connection has taken bytes of entries.
  func run(_ queue: PeerQueue, delivered: () -> Void) async throws {
    async let _ = sender.adapt(to: stream.link)
    recipient.patches.register(ObjectIdentifier(self), to: recipient.node) {
      [sender, recipient] isBaseKnown in
      sender.wantsPatches(isBaseKnown: isBaseKnown) && !recipient.isPaused
    }
    defer { recipient.patches.unregister(ObjectIdentifier(self)) }
    while true {
      let element = try await sender.idle { try await queue.take() }
      guard let entries = element.entries else {
        try await stream.send(element.encode())
        continue
      }
      expectAnswer(to: entries)
      if let patched = try await recipient.shorten(element) {
        let message = PeerMessage.patchedAppend(patched).encode()
        // Other entries in the append still need the codec, and only chunks are paced.
        if patched.patchBytes > patched.plainBytes, tuning.settings.rateMax == nil {
          try await sender.send(compressed: message) { try await stream.send($0) }
        } else {
          try await send(message)
        }
      } else {
        try await send(element.encode())
      }
      delivered()
    }
  }

  private func send(_ message: ByteBuffer) async throws {
    try await sender.send(message) { message in
      try await stream.send(message)
    } chunked: { chunk in
      try await stream.send(PeerMessage.chunk(chunk).encode())
    }
  }

  func receive(_ answer: AppendAnswer) {
    switch answer.result {
    case .accepted(let last):
      sender.acknowledged(through: Ordinal(last.rawValue))
      recipient.accepted(through: last)
    case .refused: sender.rejected()
    }
  }

  /// The member could not rebuild the patched append that ends with this entry.
  func patchMissed(through last: LogIndex) { recipient.missed(through: last) }

  private func expectAnswer(to entries: EncodedEntries) {
    sender.expectAcknowledgement(of: entries.payloadBytes, at: Ordinal(entries.last.index.rawValue))
  }
}
