import ArgumentParser
import StreamDiffCore

/// The flags of `serve` for zones and weights.
struct ZoneOptions: ParsableArguments {
  @Option(
    help: ArgumentHelp(
      "This member's zone. In a group that names zones, leadership leaves a degraded member.",
      valueName: "name"),
    transform: ZoneName.parse)
  var zone: ZoneName?

  @Option(
    parsing: .unconditional,
    help: TunableOptions.help(
      .degradedLatency, "time", "Round trip to a quorum above which this member has weight 0"))
  var degradedLatency: String?

  @Option(
    parsing: .unconditional,
    help: TunableOptions.help(.degradedLoss, "percent", "Packet loss above which this member has weight 0"))
  var degradedLoss: String?

  var given: [Setting] {
    let values: [(Tunable, String?)] = [(.degradedLatency, degradedLatency), (.degradedLoss, degradedLoss)]
    return values.compactMap { tunable, value in value.map { Setting(name: tunable.rawValue, value: $0) } }
  }

  func validate() throws { try TunableOptions.check(given) }
}

extension ZoneName {
  @Sendable static func parse(_ text: String) throws -> ZoneName {
    guard let zone = ZoneName(text) else { throw ValidationError("a zone's name is \(rule)") }
    return zone
  }
}
