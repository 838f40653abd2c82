// The supported initializers and enum cases of StreamDiffSync.
import StreamDiffSync

func initializers(_ text: String, _ bytes: [UInt8], _ root: Digest, _ proof: MerkleProof) {
  if let value = KeyspaceName(text) { let _: KeyspaceName = value }
  let _: KeyspaceName = KeyspaceName.default
  let _: LogIndex = LogIndex(UInt64.zero)
  let _: LogIndex = LogIndex.zero
  if let value = Digest(hex: text) { let _: Digest = value }
  if let value = Digest(bytes: root.bytes) { let _: Digest = value }
  if let value = ServerAddress(text) { let _: ServerAddress = value }
  let _: ServerAddress = ServerAddress(host: text, port: ServerAddress.defaultPort)
  _ = TLSFiles(certificate: nil, key: nil, ca: text)
  _ = TLSFiles(certificate: text, key: text, ca: text, roles: text, mode: .optional)
  _ = ClientFailure(.failed, text)
  _ = ClientFailure(.refused, text, isTransient: true, reason: .busy)
  _ = PushOptions(deletions: .allowed, exclude: [text], isDryRun: true)
  _ = PullOptions(deletions: .none, exclude: [text], isDryRun: true)
  _ = [ScanCache.standard, ScanCache(directory: nil), ScanCache(directory: text)]
  _ = [MirrorOptions(), MirrorOptions(follows: true)]
  _ = MerkleProof(leaf: [root], path: [MerkleProof.Step(sibling: root, isLeft: true)])
  let _: Bool = proof.proves(key: [1], value: [1], root: root)
  if let value = KeyDeadline(unixMilliseconds: UInt64.zero) { let _: KeyDeadline = value }
  if let value = HistoryID(text) { let _: HistoryID = value }
  if let value = VersionTag(text) { let _: VersionTag = value }
  if let value = ZoneName(text) { let _: ZoneName = value }
  let _: DeploymentOptions = DeploymentOptions()
  let _: MigrationPlan = MigrationPlan(store: text, origin: .store, excluded: [bytes], movesDeadlines: true)
  _ = MigrationPlan(
    store: text, origin: .group, prefix: bytes, skipped: [bytes], excluded: [bytes], movesDeadlines: true)
}

func conformances(_ client: StreamDiffClient, _ migration: Migration) -> some Sendable { (client, migration) }

func cases<Value: Hashable & Sendable>(of _: Value.Type, _: Value...) {}

func enums(_ side: MigrationSide, _ phase: MigrationPhase) {
  cases(of: KeyspaceKind.self, .plain, .directory)
  cases(of: TLSFiles.Mode.self, .required, .optional)
  cases(of: ClientFailure.Kind.self, .failed, .verification, .unreachable, .unknown, .refused)
  cases(of: ClientFailure.Reason.self, .conflict, .tooManyDeletions, .busy, .historyLost, .keyspaceDropped)
  cases(of: ClientFailure.Reason.self, .silent, .sourceChanged)
  cases(of: FileError.Code.self, .io, .noSpace, .changed, .malformed, .tooLarge, .refused, .incomplete)
  cases(of: SyncOptions.Deletions.self, .guarded, .allowed, .none)
  cases(of: SourceFormat.self, .automatic, .records(key: "id"), .file, .archive)
  cases(of: DestinationFormat.self, .automatic, .values, .file, .archive)
  cases(of: TransferSummary.Mode.self, .equal, .full, .merkle)
  cases(of: VerifyResult.Difference.Kind.self, .differs, .missing, .extra)
  cases(of: SnapshotManifest.Kind.self, .manual, .automatic, .export, .partialExport)
  cases(of: MigrationSide.self, .group, .store, side.other)
  cases(of: MigrationPhase.self, .copy, .tail, .shadow, .cutover, .switched, .suspended, .finished)
  cases(of: MigrationStatus.Outcome.self, .scanned, .copied, .deleted, .skipped, .matched, .mismatched)
  cases(of: MigrationStatus.Outcome.self, .dropped, .stray, .failed)
  let _: [String] = [side.rawValue, phase.rawValue]
}

func enums(_ root: Digest, _ kind: VersionDiff.Change.Kind, _ fate: MigrationStatus.KeyCount.Fate) {
  cases(of: RootCondition.self, .any, .absent, .root(root))
  cases(of: VersionDiff.Change.Kind.self, .added, .changed, .deleted)
  cases(of: MigrationStatus.KeyCount.Fate.self, .movable, .unsupported, .excluded)
  let _: [String] = [kind.rawValue, fate.rawValue]
}
