import StreamDiffCore
import StreamDiffTransport
import Synchronization

/// The transport of a sender that runs in its receiver's process, and takes the place of one that has sent a patch.
package final class LocalSenderTransport: SyncTransport {
  private let input: BoundedChannel<SyncMessage>
  private let output: BoundedChannel<SyncMessage>
  private let unread: Mutex<ArraySlice<SyncMessage>>

  package init(input: BoundedChannel<SyncMessage>, output: BoundedChannel<SyncMessage>, unread: [SyncMessage])
  {
    (self.input, self.output) = (input, output)
    self.unread = Mutex(unread[...])
  }

  package var link: ConnectionLink? { nil }

  package func finish() async throws -> Bool { false }

  package func send(_ message: SyncMessage) async throws {
    // The receiver's meter describes the link from the source.
    if case .report = message { return }
    await output.put(message)
    try Task.checkCancellation()
  }

  package func receive() async throws -> SyncMessage? {
    var message = unread.withLock { $0.popFirst() }
    if message == nil {
      message = await withTaskCancellationHandler {
        await input.take()
      } onCancel: {
        input.finish()
      }
    }
    guard case .hint(var hint)? = message else { return message }
    // Limits and codecs are meant for the link from the source.
    hint.settings.removeAll { $0.name != "delta" }
    return .hint(hint)
  }
}
