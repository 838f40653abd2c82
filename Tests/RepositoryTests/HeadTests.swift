import Foundation
import StreamDiffCore
import StreamDiffRepository
import Testing

@Suite("The head of a repository")
struct HeadTests {
  private func open(
    _ store: MemoryStore, _ keys: RepositoryKeys = RepositoryKeys(), state: TestDirectory? = nil
  )
    -> Repository
  {
    Repository(store, keys: keys, local: LocalState(stateDirectory: state?.path, cacheDirectory: nil))
  }

  @discardableResult
  private func add(_ message: String, to catalog: Catalog) async throws -> Catalog {
    try await catalog.publish([], origin: .push, time: 100 * catalog.head.nextVersion, message: message)
      .catalog
  }

  private func messages(in store: MemoryStore) async throws -> [String] {
    let catalog = try await open(store.client()).read()
    var messages: [String] = []
    for version in catalog.head.versions { messages.append(try await catalog.manifest(of: version).message) }
    return messages
  }

  // MARK: Keys

  @Test("the user's keys decide what is accepted", arguments: Protection.allCases)
  func keysDecide(protection: Protection) async throws {
    let (store, keys) = (MemoryStore(), protection.keys())
    try await add("a", to: open(store, keys).create(isSingleWriter: false))
    let before = store.objects
    let stranger = Protection.both.keys()
    for trusted in [nil, keys.signer, stranger.signer] {
      for encryption in [nil, keys.encryption, stranger.encryption] {
        let expected: RepositoryError.Code? =
          if trusted != nil, trusted != keys.signer {
            .untrusted
          } else if encryption != keys.encryption {
            encryption == nil ? .refused : .untrusted
          } else { nil }
        let reader = open(store, RepositoryKeys(trusted: trusted, encryption: encryption))
        #expect(try await repositoryFailure { try await reader.read().manifest(at: .latest) } == expected)
        guard expected == nil, keys.signing != nil else { continue }
        let catalog = try await reader.read()
        #expect(try await repositoryFailure { try await add("b", to: catalog) } == .refused)
        #expect(
          try await repositoryFailure { try await catalog.replaceVersions([], retired: []) } == .refused)
      }
    }
    #expect(store.objects == before)
  }

  @Test(
    "a changed head with a correct checksum is not trusted",
    arguments: [Protection.signed, .encrypted, .both])
  func forgery(protection: Protection) throws {
    let (keys, id) = (protection.keys(), RepositoryID(high: 1, low: 2))
    let content = Array(Envelope.seal([1, 2, 3], as: .head, id: id, keys: keys).dropLast(Digest.byteCount))
    func open(_ content: [UInt8], as kind: ObjectKind = .head) throws -> [UInt8] {
      try Envelope(opening: content + SHA256.digest(content).bytes, as: kind, keys: keys).body
    }
    #expect(try open(content) == [1, 2, 3])
    #expect(throws: RepositoryError.self) { try open(content, as: .manifest) }
    for position in content.indices {
      var changed = content
      changed[position] ^= 1
      for forged in [changed, Array(content[..<position])] {
        let error = #expect(throws: RepositoryError.self) { try open(forged) }
        if keys.signing != nil { #expect(error?.code == .untrusted) }
      }
    }
  }

  @Test("encrypted blocks cannot be moved, cut off, or used for another purpose")
  func blocks() throws {
    let (key, id, salt) = (EncryptionKey.generate(), RepositoryID(high: 1, low: 2), randomBytes(32))
    let cipher = ObjectCipher(key, salt: salt, kind: .values, repository: id)
    let sealed = cipher.seal([1, 2, 3], block: 4, isLast: false)[...]
    #expect(cipher.open(sealed, block: 4, isLast: false) == [1, 2, 3])
    #expect(cipher.open(sealed, block: 5, isLast: false) == nil)
    #expect(cipher.open(sealed, block: 4, isLast: true) == nil)
    for other in [
      ObjectCipher(key, salt: randomBytes(32), kind: .values, repository: id),
      ObjectCipher(key, salt: salt, kind: .index, repository: id),
      ObjectCipher(key, salt: salt, kind: .values, repository: RepositoryID(high: 1, low: 3)),
    ] {
      #expect(other.open(sealed, block: 4, isLast: false) == nil)
    }
    let codec = ObjectCodec(repository: id, encryption: key)
    let salts = try (0..<2).map { _ in try codec.pack([[1]], as: .values, generation: 1).pack.salt }
    #expect(salts[0] != salts[1])
  }

  @Test("key files are private, never overwritten, and readable as editors save them")
  func keyFiles() throws {
    let directory = try TestDirectory()
    defer { extendLifetime(directory) }
    let (signing, encryption) = (SigningKey.generate(), EncryptionKey.generate())
    let paths = ["sign", "public", "encrypt"].map { "\(directory.path)/\($0)" }
    try signing.write(to: paths[0])
    try signing.verifyingKey.write(to: paths[1])
    try encryption.write(to: paths[2])
    for path in [paths[0], paths[2]] {
      #expect(try FileManager.default.attributesOfItem(atPath: path)[.posixPermissions] as? Int == 0o600)
      #expect(throws: RepositoryError.self) { try SigningKey.generate().write(to: path) }
    }
    for path in paths {
      let text = try String(contentsOfFile: path, encoding: .utf8).dropLast()
      try Data(("\u{feff}" + text.replacingOccurrences(of: "\n", with: "\r\n")).utf8).write(
        to: URL(fileURLWithPath: path))
    }
    let expected = RepositoryKeys(signing: signing, trusted: signing.verifyingKey, encryption: encryption)
    for trust in [paths[1], signing.verifyingKey.description] {
      #expect(try RepositoryKeys(signKeyFile: paths[0], trust: trust, encryptKeyFile: paths[2]) == expected)
    }
    let pem = String(decoding: signing.verifyingKey.pem, as: UTF8.self)
    let indented = "  " + pem.replacingOccurrences(of: "\n", with: "\n  ")
    #expect(try TrustedKeys.parse(Array(indented.utf8)) == [signing.verifyingKey])
    let swapped = #expect(throws: RepositoryError.self) { try TrustedKeys.read(paths[0]) }
    #expect(swapped?.detail.hasSuffix("it is a private key, for --sign-key") == true)
    let secret = String(decoding: encryption.fileText.dropLast(), as: UTF8.self)
    let pasted = #expect(throws: RepositoryError.self) { try EncryptionKey(file: secret) }
    #expect(pasted?.detail.contains(secret.suffix(20)) == false)
    // The empty list is that of the spare keys. Any other would be the bytes of a secret.
    let shown = "\(expected)".replacingOccurrences(of: "[]", with: "")
    #expect(shown.contains("an encryption key") && !shown.contains("["))
  }

  // MARK: Replays

  @Test("an older head, a fork and another repository are refused, until the user accepts them")
  func replays() async throws {
    let (store, keys, state) = (MemoryStore(), Protection.signed.keys(), try TestDirectory())
    defer { extendLifetime(state) }
    let first = try await open(store, keys).create(isSingleWriter: false)
    let (older, fork, other) = (store.copy(), store.copy(), MemoryStore())
    try await add("a", to: first)
    let trust = RepositoryKeys(trusted: keys.signer)
    _ = try await open(store, trust, state: state).read()
    func failure(_ store: MemoryStore) async throws -> RepositoryError.Code? {
      let forReader = try await repositoryFailure { try await open(store, trust, state: state).read() }
      #expect(
        try await repositoryFailure { try await open(store, keys, state: state).readForWriting() }
          == forReader)
      return forReader
    }
    #expect(try await failure(older) == .stale)
    #expect(try await failure(MemoryStore()) == .damaged)
    var foreign = try await open(other, keys).create(isSingleWriter: false)
    for _ in 0..<2 {
      try await add("b", to: open(fork, keys).read())
      #expect(try await failure(fork) == .untrusted)
      foreign = try await add("c", to: foreign)
      #expect(try await failure(other) == .untrusted)
    }
    // A head that was read without the key does not count.
    _ = try await open(other, state: state).read()
    #expect(try await failure(store) == nil)

    let error = await #expect(throws: RepositoryError.self) {
      try await open(older, trust, state: state).read()
    }
    let file = try #require(error?.detail.split(separator: " ").first { $0.hasPrefix(state.path) })
    try FileManager.default.removeItem(atPath: String(file))
    #expect(try await failure(older) == nil)

    let fresh = MemoryStore()
    _ = try await open(fresh, keys, state: state).create(isSingleWriter: false)
    #expect(try await failure(fresh) == nil)
  }

  @Test("without a writable state directory, the process remembers and warns once")
  func unwritableState() async throws {
    let (store, warnings) = (MemoryStore(), AsyncCondition(0))
    let first = try await open(store).create(isSingleWriter: false)
    let older = store.objects
    let reader = Repository(
      store, keys: RepositoryKeys(), local: LocalState(stateDirectory: "/dev/null/state", cacheDirectory: nil)
    ) { _ in warnings.update { $0 += 1 } }
    let known = try await reader.read()
    #expect(try await reader.read(ifChangedSince: known) == nil)
    try await add("a", to: first)
    #expect(try await reader.read(ifChangedSince: known)?.head.generation == 2)
    store.objects = older
    #expect(try await repositoryFailure { try await reader.read() } == .stale)
    #expect(warnings.withLock { $0 } == 1)
  }

  @Test("a record of the head that cannot be used is reported, and stays as it is", arguments: [1, 2000])
  func unusableRecord(bytes: Int) async throws {
    let (store, state, warnings) = (MemoryStore(), try TestDirectory(), AsyncCondition(0))
    defer { extendLifetime(state) }
    _ = try await open(store, state: state).create(isSingleWriter: false)
    let names = try FileManager.default.subpathsOfDirectory(atPath: state.path)
    let file = URL(fileURLWithPath: "\(state.path)/\(try #require(names.first { $0.hasSuffix(".head") }))")
    let content = Data(repeating: 120, count: bytes)
    try content.write(to: file)
    let reader = Repository(
      store, keys: RepositoryKeys(), local: LocalState(stateDirectory: state.path, cacheDirectory: nil)
    ) { _ in warnings.update { $0 += 1 } }
    // A file of the wrong size is not read at all, like that of another user.
    #expect(try await repositoryFailure { try await reader.read() } == (bytes == 1 ? .refused : nil))
    #expect(warnings.withLock { $0 } == (bytes == 1 ? 0 : 1))
    #expect(try Data(contentsOf: file) == content)
  }

  // MARK: Swaps

  @Test("a lost request or reply adds the version once", arguments: [false, true])
  func lostMessages(isSingleWriter: Bool) async throws {
    let counted = MemoryStore()
    try await add("a", to: open(counted).create(isSingleWriter: isSingleWriter))
    for number in 1...counted.requests.count {
      for fault in [MemoryStore.Fault.lostReply(number), .lostRequest(number)] {
        let client = MemoryStore().client(fault: fault)
        try await add("b", to: add("a", to: open(client).create(isSingleWriter: isSingleWriter)))
        #expect(client.faultHappened)
        #expect(try await messages(in: client) == ["a", "b"])
      }
    }
  }

  @Test(
    "after a lost message, a writer knows its outcome although others have written",
    arguments: [(true, 2, nil), (false, 2, .conflict), (true, 40, .outcomeUnknown)]
      as [(Bool, Int, RepositoryError.Code?)])
  func overtaken(hasLanded: Bool, others: Int, expected: RepositoryError.Code?) async throws {
    let store = MemoryStore()
    _ = try await open(store).create(isSingleWriter: false)
    // The requests: head, manifest, head, the swap, and head again.
    let client = store.client(fault: hasLanded ? .lostReply(4) : .lostRequest(4)) { request in
      guard request.number == 5 else { return }
      for _ in 0..<others { try await add("other", to: open(store).read()) }
    }
    #expect(try await repositoryFailure { try await add("mine", to: open(client).read()) } == expected)
    #expect(client.faultHappened)
    #expect(
      try await messages(in: store) == (hasLanded ? ["mine"] : []) + repeatElement("other", count: others))
  }

  @Test("of two racing writers, the later one changes nothing", arguments: 2...4)
  func race(before number: Int) async throws {
    let store = MemoryStore()
    _ = try await open(store).create(isSingleWriter: false)
    let client = store.client { if $0.number == number { try await add("winner", to: open(store).read()) } }
    #expect(try await repositoryFailure { try await add("loser", to: open(client).read()) } == .conflict)
    #expect(try await messages(in: store) == ["winner"])
  }

  @Test(
    "racing writers that lose messages add each version exactly once", arguments: 0..<12 as Range<UInt64>)
  func races(seed: UInt64) async throws {
    var random = SplitMix64(seed: seed)
    let store = MemoryStore()
    _ = try await open(store).create(isSingleWriter: false)
    // Before some requests of a writer, the next one runs to its end. So the seed decides the order.
    let plans = (0..<4).map { _ in
      let number = Int.random(in: 1...4, using: &random)
      return (
        fault: Bool.random(using: &random) ? MemoryStore.Fault.lostReply(number) : .lostRequest(number),
        overtakenAt: [Int.random(in: 1...4, using: &random), Int.random(in: 5...8, using: &random)]
      )
    }
    let added = AsyncCondition([String]())
    @Sendable func write(_ message: String, level: Int) async throws {
      let client = store.client(fault: plans[level].fault) { request in
        guard level + 1 < plans.count, plans[level].overtakenAt.contains(request.number) else { return }
        try await write("\(message).\(request.number)", level: level + 1)
      }
      while let code = try await repositoryFailure({ try await add(message, to: open(client).read()) }) {
        try #require(code == .conflict)
      }
      #expect(client.faultHappened)
      added.update { $0.append(message) }
    }
    try await write("first", level: 0)
    #expect(try await messages(in: store).sorted() == added.withLock { $0 }.sorted())
  }

  @Test("a layer that was written for an earlier head cannot be published")
  func strayLayer() async throws {
    var history = try await LayeredHistory()
    let layer = try #require(try await history.layer([([1], [1])]))
    history.catalog = try await history.catalog.replaceVersions([], retired: [])
    history.content = try await history.content.adding(layer)
    #expect(try await repositoryFailure { try await history.commit([]) } == .conflict)
  }

  @Test("storage that ignores conditions needs a single writer, whose stale head is still refused")
  func singleWriter() async throws {
    let store = MemoryStore(ignoresConditions: true)
    #expect(try await repositoryFailure { try await open(store).create(isSingleWriter: false) } == .refused)
    let stale = try await open(store).create(isSingleWriter: true)
    try await add("a", to: open(store).read())
    #expect(try await repositoryFailure { try await add("b", to: stale) } == .conflict)
    #expect(try await repositoryFailure { try await open(store).create(isSingleWriter: true) } == .refused)
    store.objects[ObjectName.head] = nil
    #expect(try await repositoryFailure { try await add("b", to: stale) } == .damaged)
    #expect(try await repositoryFailure { try await open(store).create(isSingleWriter: true) } == .refused)
  }

  // MARK: Values

  @Test("a full head fits its size limit, and names the remedy")
  func fullHead() throws {
    var writer = FieldWriter()
    let (large, keys) = (UInt64(RepositoryLimits.number), Protection.both.keys())
    for number in [0, large, 0, 1, .max, large, 0, UInt64(RepositoryLimits.versions)] {
      writer.number(number)
    }
    let manifest = ObjectReference(
      generation: large - 1, digest: SHA256.digest([]), bytes: RepositoryLimits.objectBytes)
    for offset in 1...UInt64(RepositoryLimits.versions) {
      writer.number(large - offset)
      writer.number(large)
      manifest.write(to: &writer)
      writer.number(large)
    }
    let head = try RepositoryHead(decoding: writer.bytes, id: RepositoryID(high: 1, low: 2))
    #expect(
      Envelope.seal(writer.bytes, as: .head, id: head.id, keys: keys).count < RepositoryLimits.headBytes)
    let error = #expect(throws: RepositoryError.self) { try head.adding(manifest, time: 0, token: 0) }
    #expect(error?.detail.contains("repo prune") == true)
  }

  @Test("an unknown feature is refused by name")
  func features() {
    let body: [UInt8] = [1, 9] + "holograms".utf8
    let errors = [
      #expect(throws: RepositoryError.self) { try RepositoryManifest(decoding: body) },
      #expect(throws: RepositoryError.self) {
        try RepositoryHead(decoding: body, id: RepositoryID(high: 1, low: 2))
      },
    ]
    for error in errors {
      #expect(error?.code == .unsupported && error?.detail.contains("(holograms)") == true)
    }
  }

  @Test(
    "a version is named by its number or a time",
    arguments: [
      ("2", 2), ("v3", 3), ("4", nil), ("1970-01-01T00:03:20Z", 2), ("1970-01-01 00:03:19", 1),
      ("1970-01-01T01:04+01:00", 2), ("1970-01-01", nil), ("2026-02-28", 3),
    ] as [(String, UInt64?)])
  func selectors(text: String, expected: UInt64?) async throws {
    var catalog = try await open(MemoryStore()).create(isSingleWriter: false)
    for _ in 0..<3 { catalog = try await add("", to: catalog) }
    let selector = try #require(RepositoryHead.Selector(text))
    #expect((try? catalog.head.version(selector))?.number == expected)
  }

  @Test(arguments: [
    "", "v", "-1", "+1", "2026-02-30", "2026-2-3", "2026-02-03T25:00", "2026-02-03T10", "1969-12-31",
  ])
  func invalidSelectors(text: String) { #expect(RepositoryHead.Selector(text) == nil) }
}
