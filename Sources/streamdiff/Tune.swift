import ArgumentParser
import StreamDiffCore
import StreamDiffService

struct Tune: AsyncParsableCommand {
  static let configuration = CommandConfiguration(
    commandName: "tune",
    abstract: "Show or change how the sessions of a running server adapt.",
    discussion: """
      Examples:
        streamdiff tune
        streamdiff tune chunk-max=32KiB level-max=6 --persist
        streamdiff tune rate-max=50Mbit --peer 10.0.0.7
        streamdiff tune rate-max= --peer 10.0.0.7

      Without arguments it prints all tunables. NAME=VALUE sets one. NAME= or --reset NAME removes the setting, so \
      that the next of these applies again: DATA_DIR/tunables.conf, the flags of `serve`, the default; with \
      --persist it is removed from the file too. --reset all removes all settings, without --peer also those for \
      single peers. A command applies completely or not at all. Open sessions follow at once: the server changes \
      what it sends, and asks the clients that send to it. A pull cannot override what is set here.

      Settings for one peer take precedence over those for all, and `tune` over the file. --persist writes the \
      change to DATA_DIR/tunables.conf, or without other arguments all settings made so far; SIGHUP makes the \
      server read the file again.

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
  @Argument(help: ArgumentHelp("A setting to change.", valueName: "name=value")) var changes: [String] = []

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
        throw ValidationError("'\(change)' is not NAME=VALUE")
      }
      let (name, value) = (String(change[..<equals]), String(change[change.index(after: equals)...]))
      if value.isEmpty { reset.append(name) } else { settings.append(Setting(name: name, value: value)) }
    }
    return (settings, reset)
  }

  func run() async throws {
    do {
      let (settings, reset) = try requested()
      let client = try await server.connect()
      let changes = persist || !settings.isEmpty || !reset.isEmpty
      let tuning =
        changes
        ? try await client.tune(settings, reset: reset, peer: peer, isPersistent: persist)
        : try await client.tuning(peer: peer)
      await client.close()
      warn(of: settings, in: tuning)
      Output.print(server.json ? json(tuning).text : table(tuning, isChange: changes))
    } catch {
      throw Exit.because(of: error)
    }
  }

  /// Warns about new settings without effect.
  private func warn(of settings: [Setting], in tuning: ServerTunables) {
    var holding = AdaptationSettings()
    for setting in tuning.settings { try? holding.set(setting.name, to: setting.value) }
    let idle = holding.ineffective(among: settings.compactMap { Tunable(rawValue: $0.name) })
    if let idle { Output.complain("\(idle)") }
  }

  // MARK: Output

  private func table(_ tuning: ServerTunables, isChange: Bool) -> String {
    let rows = tuning.settings.map { setting in
      [
        printable(setting.name.utf8), printable(setting.value.utf8),
        Tunable(rawValue: setting.name)?.values ?? "",
      ]
    }
    var lines = TextTable.lines([["NAME", peer.map { "FOR \($0)" } ?? "VALUE", "TAKES"]] + rows)
    for peer in tuning.peers {
      let settings = peer.settings.map { "\(printable($0.name.utf8))=\(printable($0.value.utf8))" }
      lines.append("for \(printable(peer.peer.utf8)): \(settings.joined(separator: " "))")
    }
    if isChange { lines.append("open sessions reached: \(tuning.sessions)") }
    return lines.joined(separator: "\n")
  }

  private func json(_ tuning: ServerTunables) -> JSON {
    .object([
      ("peer", peer.map { .string($0) } ?? .null), ("settings", Self.json(tuning.settings)),
      (
        "peers",
        .array(
          tuning.peers.map {
            .object([("peer", .string($0.peer)), ("settings", Self.json($0.settings))])
          })
      ),
      ("sessions", .number(tuning.sessions)),
    ])
  }

  private static func json(_ settings: [Setting]) -> JSON {
    .object(settings.map { ($0.name, .string($0.value)) })
  }
}
