import ArgumentParser
import StreamDiffService

/// The flag that `deploy`, `mirror`, `pull` and `push` share for deletions that add up across the rounds of `--follow`.
struct MassDeletionOptions: ParsableArguments {
  @Flag(
    help: """
      With --follow, exit with 5 before the deletions of the last hour exceed half of the copy. \
      The default is a warning. With this flag, `deploy` applies the deletion guard to reverts too.
      """)
  var stopOnMassDeletion = false

  func validate(follows: Bool, deletesAnyway: Bool) throws {
    guard stopOnMassDeletion else { return }
    guard follows else { throw ValidationError("--stop-on-mass-deletion needs --follow") }
    guard !deletesAnyway else {
      throw ValidationError("--stop-on-mass-deletion and --delete-anyway contradict each other")
    }
  }

  /// One tally for all rounds of a command.
  func makeTally() -> DeletionTally { DeletionTally(stops: stopOnMassDeletion) { Output.complain($0) } }
}
