import ArgumentParser
import StreamDiffCore

/// The options with which `publish`, `promote` and `rollback` let the machines switch in batches.
struct BatchOptions: ParsableArguments {
  @Option(
    help: ArgumentHelp("Switch only so many machines at a time, such as 1 or 25%.", valueName: "size"),
    transform: Self.parse(size:))
  var batch: BatchSize?
  @Option(help: ArgumentHelp("Halt when more machines fail. (default: 0)", valueName: "count"))
  var maxFailures: UInt32?

  static var bakeHelp: ArgumentHelp {
    ArgumentHelp("How long each batch must stay healthy.", valueName: "time")
  }

  private static func parse(size text: String) throws -> BatchSize {
    guard let size = BatchSize(text) else {
      throw ValidationError("give a number of machines such as 2, or a share from 1% to 100%")
    }
    return size
  }
}
