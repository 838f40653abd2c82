import StreamDiffCore

/// Waits while another push writes a directory keyspace, which has one writer at a time.
struct WriterQueue {
  /// The longest wait, counted from the first time that another writer was found.
  let patience: Duration
  let client: any PushClient
  let observer: any TransferObserver
  var end: ContinuousClock.Instant?

  /// Returns when the push can be tried again. The caller has to read its source again first.
  /// - Throws: `busy` after `patience`.
  mutating func wait(after busy: ClientFailure, for options: SenderOptions) async throws {
    if end == nil, patience > .zero {
      observer.warn("\(busy.detail): waiting for up to \(TimeSpan(patience))")
    }
    let end = end ?? .now + patience
    self.end = end
    try await observer.show(.unmeasured(.waitingForPush)) { [client] in
      repeat {
        guard .now < end else {
          throw ClientFailure(.failed, busy.detail, reason: .busy).with(.waitForOtherPush)
        }
      } while try await !client.awaitTurn(options)
    }
  }

}
