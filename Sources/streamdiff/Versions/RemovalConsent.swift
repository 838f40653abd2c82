import ArgumentParser
import Glibc
import StreamDiffCore
import StreamDiffService
import StreamDiffTransport

/// The flag `--yes` of a command that takes releases away from machines.
struct RemovalConsent: ParsableArguments {
  /// A halted server has no reports, and must not hold up the drop that repairs it.
  private static let reportsTimeout: Duration = .seconds(5)

  @Flag(name: .shortAndLong, help: "Do not ask. Required if standard input is not a terminal.")
  var yes: Bool = false

  /// Returns if the user agrees, by the flag or at a terminal.
  /// - Parameters:
  ///   - action: such as "drop keyspace site".
  ///   - consequence: who loses what. It is also printed with the flag.
  func require(to action: String, consequence: String?) throws(ClientFailure) {
    if let consequence { Output.complain(consequence) }
    guard !yes else { return }
    guard isatty(STDIN_FILENO) == 1 else {
      throw ClientFailure(.refused, "there is no terminal to ask at: pass --yes to \(action)")
    }
    Output.note("\(action.prefix(1).uppercased())\(action.dropFirst())? This cannot be undone. [y/N] ")
    let answer = (readLine() ?? "").lowercased().filter { !$0.isWhitespace }
    guard answer == "y" || answer == "yes" else { throw ClientFailure(.failed, "nothing was removed") }
  }

  /// Names the machines that follow a keyspace, or one of its channels.
  /// - Returns: `nil` if none has reported.
  static func followers(of selection: ChannelSelection, in rollout: KeyspaceRollout) async -> String? {
    var query = RolloutQuery()
    query.channel = selection.channel?.description
    query.listsAll = true
    query.limit = ChannelOverview.listedMachines
    let answer = try? await withDeadline(.now + reportsTimeout) { [query] in try await rollout.status(query) }
    guard let status = answer else {
      return "the server cannot tell which machines follow \(selection.name)"
    }
    let count: Int = status.counts.total
    guard count > 0 else { return nil }
    let labels: [String] = status.machines.map { printable($0.held.report.label.utf8) }
    let subject = count == 1 ? "1 machine follows" : "\(count) machines follow"
    return
      "\(subject) \(selection.name), and would get no more releases: \(NameList.text(labels, of: count))"
  }
}
