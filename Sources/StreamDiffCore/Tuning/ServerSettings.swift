/// The tunables of a server's snapshots and zones.
package struct ServerSettings: Hashable, Sendable {
  package private(set) var snapshots: SnapshotSettings = SnapshotSettings()
  package private(set) var degraded: WeightThresholds = WeightThresholds()

  mutating func set(_ value: TunableValue) throws(TunableError) {
    let isAutomatic = value.text == "auto"
    switch value.tunable {
    case .degradedLatency: degraded.latency = try value.time(.milliseconds(1) ... .seconds(60))
    case .degradedLoss: degraded.loss = try value.share()
    case .snapshotProfile: snapshots.profile = try value.choice()
    case .snapshotEntries: snapshots.entries = isAutomatic ? nil : try value.count(1...1_000_000_000)
    case .snapshotGap: snapshots.gap = isAutomatic ? nil : try value.count(1...1_000_000_000)
    case .snapshotUnflushed: snapshots.unflushed = UInt64(try value.bytes(1 << 20...512 << 20))
    case .snapshotInterval:
      snapshots.interval = try value.time(.seconds(1) ... .seconds(31 * 86_400))
      snapshots.isIntervalChosen = true
    case .snapshotKeep: snapshots.keep = Int(try value.count(1...1000))
    case .snapshotBudget: snapshots.budget = isAutomatic ? nil : UInt64(try value.bytes(0...Int.max))
    default: preconditionFailure("\(value.tunable) is a setting of the controller")
    }
  }
}

extension AdaptationSettings {
  /// The settings that `otherValues` holds.
  package var server: ServerSettings {
    var settings = ServerSettings()
    for (name, text) in otherValues {
      do {
        try settings.set(TunableValue(tunable: Tunable(named: name), text: text))
      } catch {
        preconditionFailure("a tunable was stored without a check: \(error)")
      }
    }
    return settings
  }
}
