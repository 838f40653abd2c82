import ArgumentParser
import StreamDiffCore

/// The options with which `publish`, `promote` and `rollback` let the machines switch in batches.
struct BatchOptions: ParsableArguments {
  enum Choice: Equatable {
    case size(BatchSize)
    /// No batches, whatever the version's deploy file says.
    case all
  }

  @Option(
    help: ArgumentHelp("Switch only so many machines at a time, such as 1, 25% or all.", valueName: "size"),
    transform: Self.parse(size:))
  var batch: Choice?
  @Option(help: ArgumentHelp("Halt when more machines fail. (default: 0)", valueName: "count"))
  var maxFailures: UInt32?

  static var bakeHelp: ArgumentHelp {
    ArgumentHelp("How long each batch must stay healthy.", valueName: "time")
  }

  private static func parse(size text: String) throws -> Choice {
    if text == "all" { return .all }
    guard let size = BatchSize(text) else {
      throw ValidationError("give a number of machines such as 2, a share from 1% to 100%, or all")
    }
    return .size(size)
  }
}
