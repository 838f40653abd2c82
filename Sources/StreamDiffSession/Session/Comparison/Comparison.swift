package import StreamDiffCore
import Synchronization

/// The question how a receiver's content differs from a source. Asking it changes nothing.
package struct Comparison: RoleOptions {
  /// How much the answer says. More detail costs more bytes.
  package enum Detail: Sendable {
    /// The source's paths that differ. What only the receiver has is skipped, and costs next to nothing.
    case ownPaths
    /// Also the paths that only the receiver has.
    case paths
    /// Also the full key and digest of each entry that differs.
    case digests
  }

  package var common: SyncOptions
  package var detail: Detail = .paths
  package var rules: PlanRules = .unguarded
  var controller: ControllerOptions = ControllerOptions()
  /// See `SenderOptions.writer`.
  var writer: String = ""
  /// Makes the server check the compared version for known damage.
  package var damageCheck: PublishRequest?
  /// See `SenderOptions.deadlinesOwner`.
  var deadlinesOwner: (any SyncContent)?

  package init(_ common: SyncOptions) { self.common = common }
}

extension Comparison {
  package init(keyspace: KeyspaceName, kind: KeyspaceKind?, detail: Detail) {
    self.init(keyspace: keyspace, kind: kind)
    self.detail = detail
  }

  /// Asks what a sender with these options would change. It shares their deletion guard.
  package init(previewing sender: SenderOptions) {
    self.init(sender.common)
    common.session = .random()
    common.meter = SyncMeter()
    common.handshake = Handshake()
    rules = sender.rules
    controller = sender.controller
    writer = sender.writer
  }
}

/// Keeps what a caller needs of the differences. They arrive in batches, so it decides how much memory they take.
package protocol Differences: Sendable {
  /// - Parameter operations: these would make the receiver equal to the source.
  mutating func add(_ operations: [PlannedOperation])
}

/// For a question about the receiver's position, or about the guard's verdict.
package struct NoDifferences: Differences {
  package init() {}
  package func add(_ operations: [PlannedOperation]) {}
}

/// The answer to a `Comparison`.
package struct ComparisonResult<Found: Differences>: Sendable {
  package var differences: Found
  package let outcome: SyncOutcome
  /// The receiver's hello, which describes the content that was compared.
  package let receiver: Hello?
  /// Why the deletion guard would refuse these changes; `nil` if it passes them, or is off.
  package let refusal: SyncLocalError?
  /// The content that the receiver has under other names. Only `PlanRules.Order.contentFirst` looks for it.
  package let renames: Renames

  package var position: SyncPosition { outcome.position }
}

/// The other side of a comparison: a server, a repository, or one of their versions.
package protocol ComparedReceiver: Sendable {
  /// Connects one session to this receiver, as often as it takes. Callers use `compare`.
  func run(_ session: ComparisonSession) async throws -> SyncOutcome
}

extension ComparedReceiver {
  /// Finds how this receiver differs from `source`, and what the deletion guard says about that.
  /// - Parameter empty: makes the collector. A comparison whose connection breaks begins again with a new one.
  package func compare<Found: Differences>(
    _ source: any SyncSource, _ question: Comparison,
    into empty: @autoclosure @escaping @Sendable () -> Found = NoDifferences()
  ) async throws -> ComparisonResult<Found> {
    let findings = Mutex((differences: empty(), verdict: ComparisonSession.Verdict()))
    let collector = ComparisonSession.Collector(
      begin: { findings.withLock { $0 = (empty(), ComparisonSession.Verdict()) } },
      add: { operations in findings.withLock { $0.differences.add(operations) } },
      conclude: { verdict in findings.withLock { $0.verdict = verdict } })
    let outcome: SyncOutcome
    do {
      outcome = try await DeadlineTransfer(source, to: self).compare(question, into: collector)
    } catch {
      let verdict = findings.withLock { $0.verdict }
      guard verdict.hasStopped, question.rules.deletions == .guarded else { throw error }
      var unguarded = question
      unguarded.rules.liftGuard()
      let all = try await compare(source, unguarded, into: empty())
      return ComparisonResult(
        differences: all.differences, outcome: all.outcome, receiver: all.receiver, refusal: verdict.refusal,
        renames: all.renames)
    }
    let (differences, verdict) = findings.withLock { $0 }
    return ComparisonResult(
      differences: differences, outcome: outcome, receiver: question.meter.peer, refusal: verdict.refusal,
      renames: verdict.renames)
  }
}
