import ArgumentParser
import StreamDiffCore

/// Explains a mistyped command. ArgumentParser suggests only options, and reports a command as an unexpected argument.
enum CommandSuggestion {
  /// What other tools call our commands.
  private static let synonyms = [
    "sync": "push", "upload": "push", "download": "pull", "clone": "pull", "cat": "get", "set": "put",
    "rm": "delete", "del": "delete", "list": "ls", "ls": "list", "remove": "delete", "start": "serve",
    "release": "publish", "undo": "rollback", "token": "invite",
  ]

  /// Jobs that take a command with options.
  private static let jobs: [String: [String]] = [
    "revoke": ["invite --revoke LABEL", "snapshot revoke"]
  ]

  /// - Returns: `nil` unless the leading words of `arguments` name a command that does not exist.
  static func message(for arguments: [String]) -> String? {
    var parent: any ParsableCommand.Type = StreamDiff.self
    var path = [StreamDiff._commandName]
    for word in arguments.dropFirst(arguments.first == "help" ? 1 : 0) {
      let commands = parent.configuration.subcommands
      guard !commands.isEmpty, !word.hasPrefix("-"), word != "help" else { return nil }
      guard let command = commands.first(where: { $0._commandName == word }) else {
        let prefix = path.joined(separator: " ")
        let isTopLevel: Bool = StreamDiff.configuration.subcommands.contains { $0._commandName == word }
        var guesses = Self.guesses(for: word.lowercased(), among: commands).map { "`\(prefix) \($0)`" }
        if guesses.isEmpty, isTopLevel { guesses = ["`\(StreamDiff._commandName) \(word)`"] }
        let advice = guesses.isEmpty ? "" : " Did you mean \(guesses.joined(separator: " or "))?"
        return "'\(printable(word.utf8.prefix(80)))' is not a command.\(advice) See `\(prefix) --help`."
      }
      parent = command
      path.append(word)
    }
    return nil
  }

  /// In this order: the word in lower case, a synonym, subcommands of that name one level down, the closest spellings, and completions.
  private static func guesses(for word: String, among commands: [any ParsableCommand.Type]) -> [String] {
    let names = commands.map { $0._commandName }
    if names.contains(word) { return [word] }
    if ["ttl", "pttl"].contains(word), names.contains("get") { return ["get KEY --deadline"] }
    if let job = jobs[word], names.contains("pull") { return job }
    if let synonym = synonyms[word], names.contains(synonym) { return [synonym] }
    let parents = commands.filter { $0.configuration.subcommands.contains { $0._commandName == word } }
    if !parents.isEmpty { return parents.map { "\($0._commandName) \(word)" } }
    let distances = names.map { distance(Array(word.utf8.prefix(80)), Array($0.utf8)) }
    if let least = distances.min(), least <= max(1, word.utf8.count / 3) {
      return zip(names, distances).filter { $1 == least }.map(\.0)
    }
    return word.count < 3 ? [] : names.filter { $0.hasPrefix(word) }
  }

  /// The optimal string alignment distance: insertions, deletions, replacements and swaps of neighbours count 1 each.
  private static func distance(_ left: [UInt8], _ right: [UInt8]) -> Int {
    var costs = (0...left.count).map { row in (0...right.count).map { row + $0 } }
    for i in left.indices {
      for j in right.indices {
        var cost = min(costs[i][j + 1] + 1, costs[i + 1][j] + 1, costs[i][j] + (left[i] == right[j] ? 0 : 1))
        if i > 0, j > 0, left[i] == right[j - 1], left[i - 1] == right[j] {
          cost = min(cost, costs[i - 1][j - 1] + 1)
        }
        costs[i + 1][j + 1] = cost
      }
    }
    return costs[left.count][right.count]
  }
}
