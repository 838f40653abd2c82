import StreamDiffCore

/// Tells when a push has missed all channels, or has shortened the history in a way that its user may not expect.
package struct HistoryWarnings: Sendable {
  /// Versions that follow each other within this time are one burst.
  private static let burstGap = Duration.seconds(60)

  /// The versions that preceded the burst, and the first number and the latest time of the burst itself.
  private var burst: (before: Set<UInt64>, first: UInt64, time: ContinuousClock.Instant)?
  /// A continuous push names the missed channels only once.
  private var hasNamedChannels: Bool = false

  package init() {}

  /// - Parameter log: is called only if there may be something to tell.
  package mutating func warnings(
    after version: PublishedVersion, taggedAs tag: VersionTag? = nil, now: ContinuousClock.Instant,
    log: () async -> VersionLog?
  ) async -> [String] {
    let missed = await channelWarnings(after: version, taggedAs: tag, log: log)
    return missed + (await retentionWarnings(after: version, now: now, log: log))
  }

  private mutating func channelWarnings(
    after version: PublishedVersion, taggedAs tag: VersionTag?, log: () async -> VersionLog?
  ) async -> [String] {
    let names = version.missedChannels.map(\.description)
    guard !names.isEmpty || tag != nil && tag != .stable, !exchange(&hasNamedChannels, with: true) else {
      return []
    }
    let reading = "only --at \(VersionChoice.newestName) reads it"
    guard names.isEmpty else {
      let readers = version.missedChannels.contains(.stable) ? ", and \(reading)" : ""
      // An existing version may be on another channel.
      let place = !version.isNew && version.missedChannels == [.stable] ? "not on stable" : "on no channel"
      return [
        "v\(version.number) is \(place), so machines that follow \(names.joined(separator: " or ")) do not get it\(readers): "
          + "use `publish`, or for keys `version tag v\(version.number) \(names.count == 1 ? names[0] : "CHANNEL") --move`"
      ]
    }
    let stable = await log()?.versions.first { $0.tags.contains(VersionTag.stable.description) }
    guard let tag, let stable, stable.number != version.number else { return [] }
    return ["stable still names \(stable.name), so a reader gets v\(version.number) only with --at \(tag)"]
  }

  private mutating func retentionWarnings(
    after version: PublishedVersion, now: ContinuousClock.Instant, log: () async -> VersionLog?
  ) async -> [String] {
    let number: UInt64 = version.number
    // A follower's first round has found the source at rest, so its version precedes a burst too.
    var current = burst ?? (version.isNew ? [number - 1, number] : [number], number, now)
    defer { burst = current }
    guard version.isNew else { return [] }
    if now - current.time > Self.burstGap { current = ([number - 1], number, now) }
    current.time = now
    current.before.remove(0)
    let mayBeLost: Bool = number > current.first + 1 && !current.before.isEmpty
    guard mayBeLost || number > VersionLimits.versions, let log = await log() else { return [] }
    var warnings: [String] = []
    let lost: Set<UInt64> = mayBeLost ? current.before.subtracting(log.versions.map(\.number)) : []
    if let last = lost.max() {
      current.before.subtract(lost)
      warnings.append(
        "this burst of \(number - last) versions has removed v\(last), which preceded it, from the history: "
          + "--settle publishes fewer versions, and `version tag` or `version keep` retains more")
    }
    let tagged: Int = log.versions.count { !$0.tags.isEmpty }
    if log.versions.count == VersionLimits.versions, tagged > 0, VersionLimits.versions - tagged < log.keep {
      warnings.append(
        "\(tagged) tagged versions leave space for only \(VersionLimits.versions - tagged) untagged ones, instead of "
          + "\(log.keep): remove old tags with `version untag`")
    }
    return warnings
  }
}
