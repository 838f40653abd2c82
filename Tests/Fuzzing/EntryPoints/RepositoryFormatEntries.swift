import StreamDiffCore
import StreamDiffRepository
import StreamDiffService

extension EntryPoints {
  static let repositoryFormat = [
    EntryPoint(
      "repository-head", seeds: { [RepositorySamples.head.encoded, RepositorySamples.tagged.encoded] }
    ) { input, seen in
      let head = try RepositoryHead(decoding: input, id: RepositorySamples.id)
      try require(head.encoded == input, "a head has two encodings")
      seen.note(count: head.versions.count)
      _ = try head.version(.time(1_700_000_001))
      _ = try head.adding(RepositorySamples.object, time: 0, token: 0)
    },
    EntryPoint(
      "repository-manifest",
      seeds: { [RepositorySamples.manifest.encoded, RepositorySamples.withDeadlines.encoded] }
    ) { input, seen in
      let manifest = try RepositoryManifest(decoding: input)
      try require(manifest.encoded == input, "a manifest has two encodings")
      seen.note(count: manifest.keyspaces.flatMap(\.patches).reduce(0) { $0 + $1.storedBytes })
    },
    EntryPoint("repository-ledger", seeds: { [RepositorySamples.ledger.encoded] }) { input, seen in
      let stored = try StoredLedger(decoding: input)
      try require(StoredLedger(decoding: stored.encoded) == stored, "a ledger changes when saved")
      var ledger = stored.ledger(for: RepositorySamples.tagged)
      ledger.follow(RepositorySamples.tagged, roots: [3: RepositorySamples.digest])
      ledger.add(backedUp: [.default: ledger.releases], after: RepositorySamples.tagged)
      seen.note(count: ledger.releases.withdrawals.count)
    },
    // Everything but the checksum, which is added.
    EntryPoint("repository-envelope", seeds: { RepositorySamples.envelopes }) { input, seen in
      let stored = input + SHA256.digest(input).bytes
      for keys in RepositorySamples.keys {
        do throws(RepositoryError) {
          seen.note(count: try Envelope(opening: stored, as: .head, keys: keys).body.count)
        } catch {
          seen.note(error.detail)
          continue
        }
        try require(!keys.authenticates || input == RepositorySamples.signedEnvelope, "a forgery is accepted")
      }
    },
    EntryPoint("repository-table", seeds: { [RepositorySamples.table] }) { input, _ in
      let table = try LayerTable(decoding: input)
      try require(table.encoded == input, "a table has two encodings")
      try IndexPage(decoding: RepositorySamples.page).check(asPage: 0, of: table)
    },
    // The body of a record that follows a valid first one. Its length and checksum are added.
    EntryPoint("repository-journal", seeds: { RepositorySamples.journalRecords }) { input, seen in
      let records = [[0, 0] + RepositorySamples.digest.bytes + RepositorySamples.digest.bytes, input].flatMap
      {
        [UInt8](littleEndian: UInt32($0.count)) + $0 + [UInt8](littleEndian: CRC32C($0).rawValue)
      }
      let journal = UploadJournal(decoding: records)
      seen.note(count: journal.unpublished.count + journal.packs.count)
      let cut = UploadJournal(decoding: records + input.prefix(3))
      try require(input.isEmpty || cut.unpublished.isEmpty, "a damaged journal allows deletions")
    },
    EntryPoint("repository-index", seeds: { [RepositorySamples.page] }) { input, seen in
      let page = try IndexPage(decoding: input)
      seen.note(count: page.count)
      try page.check(asPage: 0, of: LayerTable(decoding: RepositorySamples.table))
    },
    EntryPoint("repository-text", seeds: { RepositorySamples.texts }) { input, seen in
      let text = String(decoding: input, as: UTF8.self)
      if let key = VerifyingKey(text: input) {
        seen.note("public key")
        try require(
          VerifyingKey(text: Array(key.description.utf8)) == key, "a public key changes when printed")
      }
      if let key = EncryptionKey(text: input) {
        seen.note("encryption key")
        try require(EncryptionKey(text: key.fileText) == key, "an encryption key changes when saved")
      }
      if let head = SeenHead(line: input) {
        seen.note("head")
        try require(SeenHead(line: head.line) == head, "a remembered head changes when saved")
      }
      if ObjectReference.generation(ofName: text) != nil { seen.note("object") }
      // Years after 9999 have a fifth digit.
      if case .time(let time) = RepositoryHead.Selector(text), time < 253_402_300_800 {
        seen.note("time")
        let printed = readable(unixTime: time)
        try require(RepositoryHead.Selector(printed) == .time(time), "a time changes when printed")
      }
    },
  ]
}

private enum RepositorySamples {
  static let id = RepositoryID(high: 1, low: 2)
  static let digest = SHA256.digest([])
  static let object = ObjectReference(generation: 1, digest: digest, bytes: 20)

  static let journalRecords: [[UInt8]] = {
    let reference: [UInt8] = [1] + digest.bytes + [20]
    let blocks: [UInt8] = [0, 1, 20, 9] + digest.bytes
    return [[1] + reference, [2] + digest.bytes + reference + blocks, [3]]
  }()

  static let head: RepositoryHead = {
    var head = RepositoryHead(id: id, isSingleWriter: false, token: 1)
    for number: UInt64 in 0..<3 {
      head = (try? head.adding(object, time: 1_700_000_000 + number, token: .max - number)) ?? head
    }
    return head.keeping(
      Array(head.versions.dropFirst()), retired: [.init(version: head.versions[0], since: 5)], token: 9)
  }()

  static let tagged: RepositoryHead = {
    guard let name = VersionTag("stable"), let request = try? RepositoryHead.Tagging(name, moves: true),
      let next = try? head.adding(object, time: 6, tags: head.tags(after: request, naming: 3), token: 2)
    else { preconditionFailure("an invalid sample") }
    return next
  }()

  static let ledger: StoredLedger = {
    var removed = ReleaseLedger()
    removed.wasStableRemoved = true
    var next = HeadLedger()
    next.follow(tagged, roots: [3: digest])
    next.add(backedUp: [.default: removed], after: head)
    var stored = StoredLedger(HeadLedger(), at: head)
    stored.propose(next, for: tagged)
    return stored
  }()

  static let manifest = RepositoryManifest(
    version: 2, time: 1_700_000_000, message: "größer",
    origin: .backup(
      index: LogIndex(300),
      history: HistoryID(group: GroupID(high: 3, low: 4), epoch: EpochID(high: 5, low: 6))),
    keyspaces: [
      .init(
        name: .default, kind: .directory, position: KeyspacePosition(root: digest, entries: 2, bytes: 200),
        keptVersions: 10,
        layers: [.init(table: [object], puts: 2, deletions: 1, plainBytes: 200, storedBytes: 99)],
        patches: [.init(from: digest, to: digest, parts: [object])])
    ])

  static let withDeadlines = RepositoryManifest(
    version: 3, time: 1_700_000_000, message: "", origin: .backup(index: LogIndex(300), history: nil),
    keyspaces: [KeyspaceName.default, .default.deadlines].map {
      .init(name: $0, kind: .plain, position: KeyspacePosition(root: digest, entries: 1, bytes: 9))
    })

  /// PKCS #8 for an Ed25519 key whose bytes are all 7.
  private static let signing: SigningKey? = {
    let prefix: [UInt8] = [0x30, 0x2e, 2, 1, 0, 0x30, 5, 6, 3, 0x2b, 0x65, 0x70, 4, 0x22, 4, 0x20]
    let body = Base64.encode(prefix + [UInt8](repeating: 7, count: 32))
    return SigningKey(pem: Array("-----BEGIN PRIVATE KEY-----\n\(body)\n-----END PRIVATE KEY-----\n".utf8))
  }()
  private static let encryptionText = "streamdiff-encryption-key-1:\(Base64.encode(digest.bytes))\n"

  static let keys = [
    RepositoryKeys(), RepositoryKeys(signing: signing),
    RepositoryKeys(encryption: EncryptionKey(text: Array(encryptionText.utf8))),
  ]

  private static func envelope(_ keys: RepositoryKeys) -> [UInt8] {
    Envelope.seal([UInt8](0..<60), as: .head, id: id, keys: keys).dropLast(Digest.byteCount)
  }

  static let signedEnvelope = envelope(keys[1])

  /// The last one claims to be encrypted. A real one would have a random salt.
  static var envelopes: [[UInt8]] {
    var claimed = envelope(keys[0])
    claimed[5] = 2
    return [envelope(keys[0]), signedEnvelope, claimed]
  }

  /// One pack of values and one of the index, each with a block of 100 bytes, and the first key "a".
  static let table: [UInt8] = {
    let parts: [[UInt8]] = [[1, 1], digest.bytes, [20, 0, 1, 20, 100], digest.bytes]
    return Array((parts + parts).joined()) + [1, 97]
  }()

  /// A put, one that follows it, a deletion, a piece, and an empty value.
  static let page: [UInt8] = {
    let parts: [[UInt8]] = [
      [0, 1, 97, 1], digest.bytes, [10, 0, 0], [1, 1, 98, 5], digest.bytes, [10], [0, 1, 98, 0], [1, 32],
      digest.bytes, [3, 5, 0, 50], [0, 1, 99, 1], digest.bytes, [0],
    ]
    return Array(parts.joined())
  }()

  static var texts: [[UInt8]] {
    [
      "v12", "2026-02-28", "2026-12-26T06:00:09+01:00", object.name, encryptionText,
      "\(id) 3 77 \(digest) 2\n",
      signing?.verifyingKey.description ?? "",
    ].map { Array($0.utf8) }
  }
}
