package import StreamDiffCore

/// Decides each step of a push, and which failures it retries. It performs no I/O: the driver performs `action`, and passes
/// the result to `step`, until the machine ends.
///
///     scan ─▶ plan ─▶ judge, if the `PushPlan` says so ─▶ send ─▶ finish
///
///     failure                          what follows                   limit
///     a file has changed               renew ─▶ plan                  `maximumRenewals`
///     another push writes              wait ─▶ scan                   the wait's deadline
///     the keyspace is an archive       readFormat ─▶ scan             once
///     a newer version has appeared     plan, for a new session        once
///     the server knows of damage       heal ─▶ send                   see `InheritedDamage`
///
/// `PushRoute` decides how each session sends its changes.
package struct PushMachine: Sendable {
  package struct Settings: Sendable {
    package var isDryRun: Bool = false
    package var condition: RootCondition = .any
    /// Whether the push must fail rather than publish known damage.
    package var refusesDamage: Bool = false
    /// Whether the keyspace decides if a directory is read as an archive.
    package var asksForFormat: Bool = false
    /// Whether a session may resume the draft of an earlier one. That holds for a server, but not for a repository.
    package var hasDrafts: Bool = false

    package init() {}
  }

  package enum Action: Hashable, Sendable {
    /// Read the source, and choose the base of its patch.
    case scan(asArchive: Bool)
    /// Read the files again that have changed since the scan.
    case renew
    /// Set up the session for the present source. The result is `planned`.
    case plan(needsNewSession: Bool)
    /// Compare the source with a version, and run the deletion guard. The result is `judged`.
    case judge(PushPlan.Reference)
    /// The result is `sent`.
    case send(PushPlan.Delivery)
    /// Supply the damaged values from the source. The result is `healed`.
    case heal(PushPlan.Delivery, isAfterSending: Bool)
    /// Wait for the turn to write the keyspace.
    case wait
    /// Ask whether the keyspace is an archive. The result is `foundArchive`, or else `done`.
    case readFormat
    /// End with the result of `send`, and the counts of the last `judge`. The dry run of a release has only the latter.
    case finish
    case fail(Cause)
  }

  package enum Cause: Hashable, Sendable {
    /// The error of the last action that has failed.
    case error
    /// The verdict of the last `judge`.
    case guardRefused
    case damageRemains
  }

  package enum Event: Sendable {
    case done
    case foundArchive
    /// The scan has read a file that was being written, and has waited for its writer.
    case foundUnfinishedFile
    /// A file has changed since the scan read it.
    case foundChangedFile
    case planned(source: Digest, isDirectory: Bool, Baseline?)
    case judged(passes: Bool)
    /// - Parameter receiverRoot: where the last connection has found the receiver.
    case sent(receiverRoot: Digest?)
    case healed(isComplete: Bool)
    case failed(Fault)
  }

  package enum Fault: CaseIterable, Sendable {
    case sourceChanged
    case busy
    /// The condition of the session does not hold, or a version has expired.
    case conflict
    case knownDamage
    /// A refusal without a typed reason. An archive gives one to a source without attributes.
    case refused
    case fatal
  }

  /// Each renewal follows the change of a file. A file that changes twice is left out instead.
  package static let maximumRenewals: Int = 100

  package private(set) var action: Action = .scan(asArchive: false)
  /// Gives `send` the checks that it asks the server for.
  package private(set) var damage: InheritedDamage

  private let settings: Settings
  private var plan: PushPlan?
  private var isDirectory: Bool = false
  private var isArchive: Bool = false
  private var isOvertaken: Bool = false
  private var renewals: Int = 0
  private var untried: ArraySlice<PushPlan.Reference> = []
  private var hasSent: Bool = false

  package init(_ settings: Settings) {
    self.settings = settings
    damage = InheritedDamage(isRefused: settings.refusesDamage)
  }

  /// Takes the result of `action`.
  package mutating func step(_ event: Event) { action = next(after: event) }

  private mutating func next(after event: Event) -> Action {
    switch (action, event) {
    case (_, .failed(let fault)): return recover(from: fault)
    case (.scan, .done), (.renew, .done): return .plan(needsNewSession: false)
    case (.scan, .foundChangedFile): return .renew
    case (.scan, .foundUnfinishedFile), (.renew, .foundUnfinishedFile), (.wait, .done):
      return .scan(asArchive: isArchive)
    case (.scan(asArchive: false), .foundArchive), (.readFormat, .foundArchive):
      isArchive = true
      return .scan(asArchive: true)
    case (.readFormat, .done): return .fail(.error)
    case (.plan, .planned(let root, let isDirectory, let baseline)):
      self.isDirectory = isDirectory
      return begin(root, after: isOvertaken ? baseline?.overtaken : baseline)
    case (.judge, .judged(let passes)): return judged(passes: passes)
    case (.send(let delivery), .sent(let receiverRoot)): return sent(delivery, at: receiverRoot)
    case (.heal(_, isAfterSending: true), .healed): return judgeOrFinish()
    case (.heal(let delivery, isAfterSending: false), .healed(let isComplete)):
      damage.repaired(isComplete: isComplete)
      return damage.endsPush ? .fail(.damageRemains) : .send(delivery)
    default: preconditionFailure("\(event) does not answer \(action)")
    }
  }

  private mutating func begin(_ root: Digest, after baseline: Baseline?) -> Action {
    let plan = PushPlan(source: root, baseline: baseline, if: settings.condition)
    self.plan = plan
    hasSent = false
    damage = InheritedDamage(isRefused: settings.refusesDamage)
    let onlyJudges = settings.isDryRun && baseline != nil
    guard plan.comparesFirst || onlyJudges else { return .send(plan.delivery) }
    untried = plan.references[...]
    return .judge(untried.removeFirst())
  }

  private mutating func judged(passes: Bool) -> Action {
    guard let plan else { preconditionFailure("a source is judged without a plan") }
    if !passes, let next = untried.popFirst() { return .judge(next) }
    if settings.isDryRun { return .finish }
    guard passes else { return .fail(.guardRefused) }
    return hasSent ? .finish : .send(plan.delivery)
  }

  private mutating func sent(_ delivery: PushPlan.Delivery, at receiverRoot: Digest?) -> Action {
    hasSent = true
    untried = []
    // A session that resumes a draft sees only a part of the change, so a comparison has to count it.
    if case .onTop(let version) = delivery, settings.hasDrafts, receiverRoot != version.root {
      untried = [.version(version)]
    }
    return damage.mayRemain ? .heal(delivery, isAfterSending: true) : judgeOrFinish()
  }

  private mutating func judgeOrFinish() -> Action { untried.popFirst().map { .judge($0) } ?? .finish }

  private mutating func recover(from fault: Fault) -> Action {
    switch action {
    case .scan, .renew, .wait, .readFormat: return .fail(.error)
    case .plan, .judge, .send, .heal: break
    case .finish, .fail: preconditionFailure("\(action) has no result")
    }
    switch fault {
    case .sourceChanged where renewals < Self.maximumRenewals:
      renewals += 1
      return .renew
    // The new scan keeps this push from replacing the other writer's release by an older one.
    case .busy: return .wait
    case .conflict:
      guard case .onTop = plan?.delivery, !isOvertaken, !settings.isDryRun else { break }
      isOvertaken = true
      return .plan(needsNewSession: true)
    case .knownDamage:
      guard case .send(let delivery) = action, damage.isChecked else { break }
      return .heal(delivery, isAfterSending: false)
    // The keyspace remembers --archive. Asking only after a refusal saves all other pushes a round trip.
    case .refused where settings.asksForFormat && !isArchive && isDirectory: return .readFormat
    case .sourceChanged, .refused, .fatal: break
    }
    return .fail(.error)
  }
}
