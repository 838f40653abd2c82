import Logging
import StreamDiffCore
import Synchronization

/// Collects the `LinkAdvice` of a server's transfers, for its log and its status. It raises no alarm, since nothing is broken.
final class AdviceBoard: Sendable {
  private struct Topic: Hashable {
    let advice: LinkAdvice
    let isSending: Bool

    var text: String {
      isSending
        ? advice.text(sender: "this server", receiver: "the peer")
        : advice.text(sender: "the peer", receiver: "this server")
    }
  }

  /// Advice leaves the status after so long without another transfer that it concerns.
  private static let memory: Duration = .seconds(24 * 3600)

  private let logger: Logger
  private let latest: Mutex<[Topic: (peer: String, time: ContinuousClock.Instant)]> = Mutex([:])

  init(logger: Logger) { self.logger = logger }

  /// - Parameter isSending: whether this server sends.
  func note(_ advice: LinkAdvice, peer: String, isSending: Bool) {
    let topic = Topic(advice: advice, isSending: isSending)
    guard latest.withLock({ $0.updateValue((peer, .now), forKey: topic) }) == nil else { return }
    logger.notice("\(topic.text)", metadata: ["peer": "\(peer)"])
  }

  func note(_ report: AdaptationReport, peer: String, isSending: Bool) {
    for advice in report.advice { note(advice, peer: peer, isSending: isSending) }
  }

  func report(to report: inout StatusReport) {
    let recent = latest.withLock { $0 }.filter { .now - $0.value.time < Self.memory }
    let rows = recent.sorted { $0.key.text < $1.key.text }.map { topic, latest in
      StatusRow(
        .ok,
        ["setting": .text(topic.advice.rawValue), "peer": .text(latest.peer), "advice": .text(topic.text)])
    }
    report.table("advice", rows)
  }
}
