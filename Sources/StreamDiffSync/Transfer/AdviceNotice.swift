import StreamDiffCore
import Synchronization

/// Warns a client's user of the settings that slow a transfer. They belong to the hosts, so each is mentioned once in a process.
enum AdviceNotice {
  private static let given: Mutex<Set<LinkAdvice>> = Mutex([])

  static func follow(_ meter: SyncMeter, isSending: Bool, to observer: any TransferObserver) {
    meter.onReport { report in
      for advice in report.advice where given.withLock({ $0.insert(advice).inserted }) {
        observer.warn(
          isSending
            ? advice.text(sender: "this machine", receiver: "the server")
            : advice.text(sender: "the server", receiver: "this machine"))
      }
    }
  }
}
