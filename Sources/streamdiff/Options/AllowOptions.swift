import ArgumentParser
import StreamDiffCore

/// `--allow`, which turns single refusals off.
struct AllowOptions: ParsableArguments {
  @Option(
    parsing: .singleValue,
    help: ArgumentHelp("Accept the dangers that a refusal has named. Repeatable.", valueName: "name,…"))
  var allow: [String] = []

  /// - Parameter known: the dangers that the command looks for.
  func dangers(among known: [Danger]) throws(ValidationError) -> Set<Danger> {
    var dangers: Set<Danger> = []
    for name in allow.flatMap({ $0.split(separator: ",", omittingEmptySubsequences: false) }) {
      guard let danger = Danger(rawValue: String(name)), known.contains(danger) else {
        let names = known.map(\.rawValue).joined(separator: ", ")
        throw ValidationError("--allow '\(printable(name.utf8.prefix(80)))': this command takes \(names)")
      }
      dangers.insert(danger)
    }
    return dangers
  }
}

/// `--allow` for the commands that move a channel to existing content.
struct WithdrawnOption: ParsableArguments {
  @Option(
    help: ArgumentHelp("Accept content that was rolled back from the channel.", valueName: "withdrawn"),
    completion: .list([Danger.withdrawn.rawValue]))
  var allow: String?

  var allowed: Set<Danger> { allow == nil ? [] : [.withdrawn] }

  func validate() throws {
    guard let allow, allow != Danger.withdrawn.rawValue else { return }
    throw ValidationError("--allow '\(printable(allow.utf8.prefix(80)))': this command takes withdrawn")
  }
}
