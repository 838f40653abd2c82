import StreamDiffCore
import Synchronization

/// Warns a client's user of the settings that slow a transfer. They belong to the hosts, so each is mentioned once in a process.
enum AdviceNotice {
  private static let given: Mutex<Set<LinkAdvice>> = Mutex([])

  /// - Parameter also: gets each report, since a meter has only one listener.
  static func follow(
    _ meter: SyncMeter, isSending: Bool, to observer: any TransferObserver,
    also: @escaping @Sendable (AdaptationReport) -> Void = { _ in }
  ) {
    meter.onReport { report in
      also(report)
      for advice in report.advice where given.withLock({ $0.insert(advice).inserted }) {
        observer.warn(
          isSending
            ? advice.text(sender: "this machine", receiver: "the server")
            : advice.text(sender: "the server", receiver: "this machine"))
      }
    }
  }
}
