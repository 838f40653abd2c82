import ArgumentParser
import StreamDiffCore
import StreamDiffService

/// Flags for the adaptive controller's tunables. `Tunable` defines their names and ranges.
struct TunableOptions: ParsableArguments {
  @Option(
    parsing: .unconditional,
    help: Self.help(
      .policy, "name",
      "How the sender adapts: `model` maximises predicted goodput, `threshold` steps at a round-trip time and a loss rate, `fixed` uses --chunk and --level"
    ))
  var policy: String?

  @Option(
    parsing: .unconditional,
    help: Self.help(.chunkMin, "bytes", "Smallest chunk, in bytes before compression"))
  var chunkMin: String?

  @Option(
    parsing: .unconditional,
    help: Self.help(.chunkMax, "bytes", "Largest chunk, in bytes before compression"))
  var chunkMax: String?

  @Option(
    parsing: .unconditional,
    help: Self.help(.chunk, "bytes", "With --policy fixed: size of a chunk"))
  var chunk: String?

  @Option(
    parsing: .unconditional,
    help: Self.help(.codec, "name", "`auto`: zstd where it makes the transfer faster, otherwise none"))
  var codec: String?

  @Option(
    parsing: .unconditional,
    help: Self.help(.level, "level", "With --policy fixed: zstd level"))
  var level: String?

  @Option(
    parsing: .unconditional,
    help: Self.help(.levelMin, "level", "Lowest zstd level"))
  var levelMin: String?

  @Option(
    parsing: .unconditional,
    help: ArgumentHelp(
      """
      Highest zstd level. It takes \(Tunable.levelMax.values). (default: \(AdaptationSettings().levelMax), or \
      \(AdaptationSettings.ofClient.levelMax) for what a client sends)
      """, valueName: "level"))
  var levelMax: String?

  @Option(
    parsing: .unconditional,
    help: Self.help(.window, "time", "Time over which loss and rates are measured"))
  var adaptiveWindow: String?

  @Option(
    parsing: .unconditional,
    help: Self.help(.growth, "factor", "With `threshold`: factor by which chunks grow"))
  var growth: String?

  @Option(
    parsing: .unconditional,
    help: Self.help(.backoff, "factor", "With `threshold`: factor by which chunks shrink"))
  var backoff: String?

  @Option(
    parsing: .unconditional,
    help: Self.help(.rttThreshold, "time", "With `threshold`: round-trip time from which chunks shrink"))
  var rttThreshold: String?

  @Option(
    parsing: .unconditional,
    help: Self.help(.lossThreshold, "percent", "With `threshold`: loss rate from which chunks shrink"))
  var lossThreshold: String?

  @Option(
    parsing: .unconditional,
    help: Self.help(
      .inflightMax, "bytes",
      "Largest amount of unacknowledged data, before compression; the receiver has a limit of its own"))
  var inflightMax: String?

  @Option(
    parsing: .unconditional,
    help: Self.help(
      .rateMax, "rate",
      "Largest rate of each transfer, after compression"))
  var rateMax: String?

  @Option(
    parsing: .unconditional,
    help: Self.help(
      .congestion, "name",
      "The kernel's congestion control. `auto`: the system's default; with `model` also bbr on links with random loss or long queues"
    ))
  var congestion: String?

  @Option(
    parsing: .unconditional,
    help: Self.help(
      .delta, "when",
      "Send changed files and large values as differences from the receiver's versions. `auto`: where that saves time; renamed files are reused on any link. `never` also turns patches off. A leader also applies it to the entries for its followers"
    ))
  var delta: String?

  /// Help text with the range and the default of a tunable.
  static func help(_ tunable: Tunable, _ valueName: String, _ text: String) -> ArgumentHelp {
    let usual = AdaptationSettings().text(of: tunable)
    return ArgumentHelp("\(text). It takes \(tunable.values). (default: \(usual))", valueName: valueName)
  }

  private var values: [(tunable: Tunable, text: String)] {
    let values: [(Tunable, String?)] = [
      (.policy, policy),
      (.chunkMin, chunkMin),
      (.chunkMax, chunkMax),
      (.chunk, chunk),
      (.codec, codec),
      (.level, level),
      (.levelMin, levelMin),
      (.levelMax, levelMax),
      (.window, adaptiveWindow),
      (.growth, growth),
      (.backoff, backoff),
      (.rttThreshold, rttThreshold),
      (.lossThreshold, lossThreshold),
      (.inflightMax, inflightMax),
      (.rateMax, rateMax),
      (.congestion, congestion),
      (.delta, delta),
    ]
    return values.compactMap { tunable, value in value.map { (tunable, $0) } }
  }

  /// The settings given on the command line.
  var given: [Setting] { values.map { Setting(name: $0.tunable.rawValue, value: $0.text) } }

  var typed: Set<Tunable> { Set(values.map(\.tunable)) }

  /// A given setting that has no effect on a repository.
  var firstForServers: Setting? { given.first { $0.name != Tunable.rateMax.rawValue } }

  /// Refuses the flags of a verb that mean nothing without a server.
  func checkForRepository(hasTrace: Bool = false) throws(ValidationError) {
    guard let flag = hasTrace ? "trace" : firstForServers?.name else { return }
    throw ValidationError(
      "--\(flag) has no effect with a repository, which takes only --rate-max: leave it out")
  }

  /// The defaults, changed by the given settings.
  /// - Throws: the first invalid value or contradiction.
  func settings(from defaults: AdaptationSettings = .ofClient) throws(ValidationError) -> AdaptationSettings {
    var settings = defaults
    do throws(TunableError) {
      try settings.apply(values.map { ($0.tunable.rawValue, $0.text) })
    } catch {
      throw ValidationError("--\(error.detail)")
    }
    return settings
  }

  /// Warns about settings without effect. They are allowed: a script may change only the policy.
  func warnWithoutEffect() {
    var holding = AdaptationSettings()
    for (tunable, text) in values { try? holding.set(tunable, to: text) }
    for (tunable, _) in values {
      if let idle = holding.ineffective(among: [tunable]) { Output.complain("--\(idle.detail)") }
    }
  }

  /// Says which flags the server's operator has overruled in a finished push.
  func warn(ofIgnoredIn result: PushResult) {
    guard let used = result.summary.settings, let own = try? settings(),
      result.summary.controller.payloadBytes > 0
    else { return }
    for (tunable, _) in values where used.text(of: tunable) != own.text(of: tunable) {
      Output.complain(
        "the server has replaced --\(tunable.rawValue) by \(used.text(of: tunable)); `tune` shows its settings"
      )
    }
  }

  /// The settings to request from a server. Only the server can check them against its own.
  func requested() throws(ValidationError) -> [Setting] {
    try Self.check(given)
    return given
  }

  /// Refuses an invalid value, and names its flag.
  static func check(_ settings: [Setting]) throws(ValidationError) {
    do { try AdaptationSettings.check(requested: settings) } catch {
      throw ValidationError("--\(error.detail)")
    }
  }
}
