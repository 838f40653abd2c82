import StreamDiffCore
import Synchronization

/// Follows one round of a pull, to tell a report which content the round tried to deploy and how far it came.
final class PullAttempt: Sendable {
  private struct State {
    var content: MachineReport.Content?
    var isPartial: Bool = false
    /// Set once a command runs. Later sessions only look for newer versions.
    var isFixed: Bool = false
    /// `nil` unless `--check` has begun.
    var hasPassedCheck: Bool?
    /// Whether an earlier round has left DEST between two versions.
    var wasChanging: Bool = false
  }

  private let state: Mutex<State> = Mutex(State())

  /// Whether a server has offered content.
  var hasBegun: Bool { state.withLock { $0.content != nil } }

  static func message(_ text: String) -> String {
    MachineReport.fit(PathText.bytes(text), into: RolloutLimits.messageBytes)
  }

  /// The options for the round.
  /// - Parameter report: learns when DEST stops being what it says, so that a wait does not count a machine that is about to change.
  func watching(_ options: PullOptions, for report: AsyncCondition<MachineReport>) -> PullOptions {
    var options: PullOptions = options
    state.withLock { $0.wasChanging = report.withLock(\.isChanging) }
    let writesInPlace: Bool = options.deployment == nil
    options.handshake = options.handshake.followed { [self] hello, _ in
      state.withLock { state in
        guard !state.isFixed else { return }
        state.content = .init(version: hello.servedVersion ?? 0, root: hello.versionRoot ?? hello.root)
        state.isPartial = state.content?.root != hello.root
      }
      if writesInPlace, hello.servedVersion != nil, let content = state.withLock(\.content) {
        report.update { if !content.hasSameRoot(as: $0.running) { $0.isChanging = true } }
      }
      return .accept
    }
    if let check = options.deployment?.check {
      options.deployment?.check = { [self] tree in
        state.withLock { ($0.isFixed, $0.hasPassedCheck) = (true, false) }
        try await check(tree)
        state.withLock { $0.hasPassedCheck = true }
      }
    }
    if let activate = options.deployment?.activate {
      options.deployment?.activate = { [self] tree in
        let attempt: State = state.withLock { state in
          state.isFixed = true
          return state
        }
        report.update { report in
          report.isChecked = attempt.hasPassedCheck ?? (report.isChecked && report.running == attempt.content)
          report.running = attempt.content
          report.isChanging = true
          report.isExecuted = false
          report.failure = nil
        }
        try await activate(tree)
      }
    }
    return options
  }

  func note(_ result: PullResult, of options: PullOptions, in report: inout MachineReport) {
    let attempt: State = state.withLock { $0 }
    if let refusal = result.refusal { return note(refusal, in: &report) }
    if let first = result.skipped.first, result.hasSkippedFiles {
      let text: String = "skipped \(result.skippedCount), such as \(printable(first.path)): \(first.reason)"
      report.failure = MachineReport.Failure(.pull, at: attempt.content, message: Self.message(text))
      return
    }
    let wasChecked: Bool = report.isChecked && report.running == attempt.content
    let failure: String? = result.deployed?.activationFailure
    report.running = attempt.content
    report.isChanging = false
    // Without versions, the server does not say whether the pull has left anything out.
    report.isPartial =
      attempt.isPartial || attempt.content?.version == 0 && !(options.paths + options.exclude).isEmpty
    report.isChecked = attempt.hasPassedCheck ?? wasChecked
    report.isExecuted = options.deployment?.activate != nil && failure == nil
    report.failure = failure.map {
      MachineReport.Failure(.exec, at: attempt.content, message: Self.message("--exec failed (\($0))"))
    }
  }

  func note(_ failure: ClientFailure, in report: inout MachineReport) {
    let attempt: State = state.withLock { $0 }
    let stage: MachineReport.Failure.Stage =
      if attempt.hasPassedCheck == false {
        .check
      } else if failure.reason == .tooManyDeletions || [.switchHeld, .unfinishedPush].contains(failure.cause)
      {
        .held
      } else {
        .pull
      }
    // A safeguard refuses a version before the first write.
    if stage == .held, !attempt.wasChanging { report.isChanging = false }
    report.failure = MachineReport.Failure(stage, at: attempt.content, message: Self.message(failure.detail))
  }
}
