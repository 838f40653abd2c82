package import StreamDiffCore
import Synchronization

/// Makes a stream that is no session take turns at a `SendGovernor`, once it has turned out to carry bulk data.
package final class BulkFlow: Sendable {
  /// Bytes that a stream sends without asking, so that a short answer never waits behind transfers.
  package static let freeBytes: Int = 64 << 10

  private let governor: SendGovernor
  private let rateMax: @Sendable () -> ByteRate?
  private let sentBytes: Mutex<Int> = Mutex(0)
  private let flow: Mutex<SendGovernor.Flow?> = Mutex(nil)
  /// A flow asks for one message at a time.
  private let isAsking: AsyncCondition<Bool> = AsyncCondition(false)

  /// - Parameter rateMax: the stream's own limit, which is read for each message.
  package init(_ governor: SendGovernor, rateMax: @escaping @Sendable () -> ByteRate? = { nil }) {
    self.governor = governor
    self.rateMax = rateMax
  }

  /// Returns when a message of this size may be sent. Heartbeats, which are empty, never wait.
  package func wait(toSend bytes: Int) async throws {
    let earlier = sentBytes.withLock { exchange(&$0, with: $0 + bytes) }
    guard bytes > 0, earlier + bytes > Self.freeBytes else { return }
    try await isAsking.waitUnlessCancelled { exchange(&$0, with: true) ? nil : () }
    defer { isAsking.update { $0 = false } }
    let limit = rateMax()
    let joined = flow.withLock { $0 } ?? governor.join(rateMax: limit)
    flow.withLock { $0 = joined }
    joined.change(rateMax: limit)
    try await withTaskCancellationHandler {
      try await joined.wait(toSend: bytes)
    } onCancel: {
      flow.withLock { $0.take() }?.leave()
    }
  }
}
