// The initializers and enum cases that release 0.3.0 (374da6fe) adds to the supported API.
import StreamDiffSync

func initializers(_ text: String, _ bytes: [UInt8]) {
  if let value = KeyDeadline(unixMilliseconds: UInt64.zero) { let _: KeyDeadline = value }
  if let value = HistoryID(text) { let _: HistoryID = value }
  if let value = VersionTag(text) { let _: VersionTag = value }
  if let value = ZoneName(text) { let _: ZoneName = value }
  let _: DeploymentOptions = DeploymentOptions()
  let _: MigrationPlan = MigrationPlan(store: text, origin: .store, excluded: [bytes], movesDeadlines: true)
  _ = MigrationPlan(
    store: text, origin: .group, prefix: bytes, skipped: [bytes], excluded: [bytes], movesDeadlines: true)
}

func cases<Value: Hashable & Sendable>(of _: Value.Type, _: Value...) {}

func enums(_ root: Digest, _ kind: VersionDiff.Change.Kind, _ fate: MigrationStatus.KeyCount.Fate) {
  cases(of: RootCondition.self, .any, .absent, .root(root))
  cases(of: VersionDiff.Change.Kind.self, .added, .changed, .deleted)
  cases(of: MigrationStatus.KeyCount.Fate.self, .movable, .unsupported, .excluded)
  let _: [String] = [kind.rawValue, fate.rawValue]
}
