import ArgumentParser
import StreamDiffCore
import StreamDiffService

struct Tune: ClientCommand {
  static let configuration = CommandConfiguration(
    commandName: "tune",
    abstract: "Show or change how the sessions of a running server adapt.",
    discussion: """
      Examples:
        streamdiff tune
        streamdiff tune chunk-max=32KiB level-max=6 --persist
        streamdiff tune rate-max=50Mbit --peer 10.0.0.7
        streamdiff tune rate-max= --peer 10.0.0.7
        streamdiff tune server-rate-max=400Mbit --all --persist

      Without arguments it prints all tunables. NAME=VALUE sets one, and prints what has changed. NAME= or --reset NAME removes the setting, and \
      with --persist removes it from the file too. The value then comes from DATA_DIR/tunables.conf, the flags of \
      `serve` or the default, in that order. --reset all removes all settings; without --peer, that includes those for \
      single peers. A command applies completely or not at all. Open sessions follow at once: the server changes what \
      it sends, and asks the clients that send to it. A pull cannot override what is set here.

      Settings for one peer take precedence over those for all, and `tune` over the file. --persist writes the \
      change to DATA_DIR/tunables.conf, or without other arguments all settings made so far; SIGHUP makes the \
      server read the file again.

      Each member of a group has its own settings. --all applies the command to one member after another.

      Tunables:
      \(Self.ranges)

      \(Exit.table)
      """)

  private static let ranges = Tunable.allCases.map { "  \($0.rawValue): \($0.values)" }.joined(
    separator: "\n")

  @OptionGroup var server: ServerOptions
  @Option(
    help: ArgumentHelp(
      "Only for sessions with this IP address, as `status` shows it.",
      valueName: "address"))
  var peer: String?
  @Option(
    parsing: .singleValue,
    help: ArgumentHelp(
      "Remove this setting, with --persist from the file too. `all` removes all settings. Repeatable.",
      valueName: "name"))
  var reset: [String] = []
  @Flag(help: "Keep the change when the server restarts.") var persist = false
  @Flag(help: "Show or change every member of the group, not only the one that answers.") var all = false
  @Argument(help: ArgumentHelp("A setting to change.", valueName: "name=value")) var changes: [String] = []

  private var isChange: Bool { persist || !changes.isEmpty || !reset.isEmpty }

  func validate() throws {
    if let peer {
      do { _ = try TuningPeer(peer) } catch { throw ValidationError("--peer \(error)") }
    }
    let (settings, reset) = try requested()
    do {
      _ = try TuningChange(peer: nil, settings: settings, reset: reset)
    } catch {
      throw ValidationError(error.detail)
    }
  }

  private func requested() throws(ValidationError) -> (settings: [Setting], reset: [String]) {
    var settings: [Setting] = []
    var reset = reset
    for change in changes {
      guard let equals = change.firstIndex(of: "=") else {
        throw ValidationError(
          "'\(change)' is not NAME=VALUE; `streamdiff tune` without arguments shows all values")
      }
      let (name, value) = (String(change[..<equals]), String(change[change.index(after: equals)...]))
      if value.isEmpty { reset.append(name) } else { settings.append(Setting(name: name, value: value)) }
    }
    return (settings, reset)
  }

  func run(on connection: Connection) async throws {
    if all { return try await runOnAllMembers(on: connection) }
    do {
      let output = try await connection.withClient(execute)
      Output.print(server.json ? output.json.text : output.text(isBrief: false))
    } catch {
      throw Exit.because(of: error, on: connection)
    }
  }

  /// Goes on after a member that fails, and exits with the code of the first failure.
  private func runOnAllMembers(on connection: Connection) async throws {
    let (status, address): (ServerStatus, String)
    do {
      (status, address) = try await connection.withClient {
        (try await $0.status(roots: false), $0.address.description)
      }
    } catch {
      throw Exit.because(of: error, on: connection)
    }
    var entries: [JSON] = []
    var failure: ExitCode?
    for member in status.members {
      // A single server may know itself only by the address on which it listens.
      let memberAddress = status.members.count == 1 ? address : member.address
      do {
        let addresses = try ServerOptions.addresses(in: memberAddress)
        let output = try await connection.redirected(to: addresses).withClient(execute)
        if server.json { entries.append(output.json) } else { Output.print(output.text(isBrief: true)) }
      } catch {
        let reason = ClientFailure(error)
        let outcome = isChange ? "was not tuned" : "did not show its settings"
        Output.complain(
          "member \(member.nodeID) at \(printable(member.address.utf8)) \(outcome): \(reason.detail)")
        entries.append(
          .object([
            ("node_id", .number(member.nodeID)), ("address", .string(member.address)),
            ("error", .string(reason.detail)),
          ]))
        failure = failure ?? Exit.code(of: reason)
      }
    }
    if server.json { Output.print(JSON.object([("members", .array(entries))]).text) }
    if let failure { throw failure }
  }

  private func execute(on client: StreamDiffClient) async throws -> TuningOutput {
    let (settings, reset) = try requested()
    var tuning = try await client.tuning(peer: peer)
    let former = isChange ? tuning : nil
    if isChange { tuning = try await client.tune(settings, reset: reset, peer: peer, isPersistent: persist) }
    warn(of: settings, in: tuning)
    let output = TuningOutput(
      tuning: tuning, address: client.address.description, peer: peer, former: former)
    let removed = Set(reset).subtracting(settings.map(\.name))
    if peer == nil, !persist, let note = output.note(afterRemoving: removed) { Output.complain(note) }
    return output
  }

  /// Warns about new settings without effect.
  private func warn(of settings: [Setting], in tuning: ServerTunables) {
    var holding = AdaptationSettings()
    for setting in tuning.settings { try? holding.set(setting.name, to: setting.value) }
    for tunable in settings.compactMap({ Tunable(rawValue: $0.name) }) {
      if let idle = holding.ineffective(among: [tunable]) { Output.complain("\(idle)") }
    }
  }
}
