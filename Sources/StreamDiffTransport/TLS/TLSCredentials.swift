import Glibc
package import Logging
import NIOPosix
package import StreamDiffCore
import Synchronization

/// The current certificate, CAs and roles of a client or a server. The object follows its files as long as it lives.
package final class TLSCredentials: Sendable {
  /// Files are compared by content, which also notices swapped links and preserved modification times.
  private static let pollInterval = ReloadSchedule.settlingTime

  private struct State {
    var contexts: TLSContexts
    /// Includes the replicated grants and revocations.
    var roles: RolesFile
    var tokenDigest: UInt64
    var bars: KeyBars = KeyBars()
    var awaitsGrants: Bool = false
    var reloadProblems: [String] = []
    var finding: RenewalCheck.Finding?
    var reloads: UInt64 = 0
    /// Whether `watchFiles` has taken over from the poll.
    var isWatched: Bool = false
    var observers: [ObjectIdentifier: @Sendable () -> Void] = [:]
  }

  /// Certificates and roles are reloaded independently: a broken certificate must not delay a lockout.
  private struct Sources {
    var certificates: WatchedSource<TLSContexts.Source>
    var roles: WatchedSource<[UInt8]>
    var fileRoles: RolesFile
    var replicated: [TokenRecord] = []
    var renewal: RenewalCheck
    var schedule: ReloadSchedule = ReloadSchedule()
    var certifiedHosts: @Sendable () -> [String]? = { nil }
  }

  package let files: TLSFiles
  let purpose: Certificate.Purpose
  let log: AccessLog
  private let state: Mutex<State>
  /// Held while files are read. Event loops never take this lock.
  private let sources: Mutex<Sources>

  /// Reads and checks the files. Blocks.
  /// - Parameter isServer: whether the certificate must be valid for a server, and roles apply.
  /// - Throws: `TLSError` naming the file at fault.
  package static func load(_ files: TLSFiles, isServer: Bool, logger: Logger) throws -> TLSCredentials {
    let purpose: Certificate.Purpose = isServer ? .server : .client
    let first = try? TLSCredentials(files, purpose: purpose, logger: logger)
    // A renewal replaces the certificate and the key one after the other, so a failure gets a second attempt.
    if first == nil { usleep(250_000) }
    let credentials = try first ?? TLSCredentials(files, purpose: purpose, logger: logger)
    Task.detached { [weak credentials] in
      while (try? await Task.sleep(for: pollInterval)) != nil, let credentials {
        guard !credentials.state.withLock({ $0.isWatched }) else { return }
        if isServer {
          await credentials.reload(onlyIfSettled: true)
        } else {
          _ = try? await NIOThreadPool.singleton.runIfActive { credentials.reloadIfDue() }
        }
      }
    }
    return credentials
  }

  private init(_ files: TLSFiles, purpose: Certificate.Purpose, logger: Logger) throws {
    let certificates = try TLSContexts.Source(reading: files)
    let rules = try Self.readRoles(files, purpose, isRequired: false)
    let contexts = try TLSContexts(certificates, files: files, purpose: purpose)
    let roles = try RolesFile(rules, path: files.rolesPath)
    self.files = files
    self.purpose = purpose
    log = AccessLog(logger)
    state = Mutex(State(contexts: contexts, roles: roles, tokenDigest: roles.tokenDigest))
    sources = Mutex(
      Sources(
        certificates: WatchedSource(certificates), roles: WatchedSource(rules), fileRoles: roles,
        renewal: RenewalCheck(contexts, files: files)))
    guard purpose == .server else { return }
    report("TLS is \(files.mode.rawValue)")
    for warning in warnings { logger.warning("\(warning)") }
  }

  var contexts: TLSContexts { state.withLock { $0.contexts } }
  package var roles: RolesFile { state.withLock { $0.roles } }
  /// Why the files on disk are not in use.
  package var reloadProblems: [String] { state.withLock { $0.reloadProblems } }

  /// When this side's certificate or one of its intermediates expires.
  package var expiry: MachineReport.CertificateExpiry? {
    Self.firstToExpire(contexts.chain).map { .init(time: $0.expiryTime, isNear: $0.lifetime.isEnding) }
  }

  // MARK: Reloading

  /// Reads the files again. If one is broken, the working version stays in use and the reason is logged.
  /// - Parameter onlyIfSettled: whether a change must be seen twice, so that a half-written file is not used.
  package func reload(onlyIfSettled: Bool = false) async {
    try? await NIOThreadPool.singleton.runIfActive {
      self.sources.withLock { self.reload(&$0, onlyIfSettled: onlyIfSettled) }
    }
  }

  /// Watches a client's files until the task is cancelled. Polling stops, and does not resume. The watch uses a thread and
  /// an inotify instance, so it suits a long-running process with one client.
  /// - Parameter onSettled: is called at first, and whenever the files have been accepted or rejected. It may block.
  package func watchFiles(onSettled: @escaping @Sendable () -> Void) async throws {
    precondition(purpose == .client, "a server also checks its roles and its peers at each poll")
    state.withLock { $0.isWatched = true }
    sources.withLock { $0.schedule = ReloadSchedule() }
    try await PathWatcher.watch(files.clientPaths.map { Array($0.utf8) }) { [self] in
      if reloadIfDue() { onSettled() }
      guard let due = sources.withLock({ $0.schedule.due }) else { return PathWatcher.longestPause }
      return due - .uptime
    }
  }

  /// Reads a client's files, and parses them only if the result may be new. Blocks.
  /// - Returns: whether it has parsed them.
  private func reloadIfDue() -> Bool {
    sources.withLock { sources in
      // The reload reports why a file cannot be read.
      let contents = files.clientPaths.map { try? CredentialFile.read($0) }
      guard sources.schedule.needsReload(finding: contents, now: .uptime) else { return false }
      reload(&sources, onlyIfSettled: false)
      let validity = Self.firstToExpire(contexts.chain).map { Duration.seconds($0.secondsLeft) }
      sources.schedule.reloaded(isRejected: !reloadProblems.isEmpty, validity: validity, now: .uptime)
      return true
    }
  }

  /// Checks the server's certificate as the other members would, now and at every later poll.
  /// - Parameter hosts: returns the names by which they reach this server, or `nil` while it has no peers.
  package func checkAsMember(reachedAt hosts: @escaping @Sendable () -> [String]?) async {
    try? await NIOThreadPool.singleton.runIfActive {
      self.sources.withLock { sources in
        sources.certifiedHosts = hosts
        self.reload(&sources, onlyIfSettled: true)
      }
    }
  }

  /// Why other members that reach this server at `hosts` would refuse the current certificate; `nil` if they would not.
  package func refusalByMembers(reachingAt hosts: [String]) -> String? {
    var check = RenewalCheck(contexts, files: files)
    _ = check.update(loaded: nil, roles: roles, hosts: hosts)
    return check.finding?.description
  }

  /// Reads the files again, and checks that a new process would not lose a working certificate by loading them.
  /// - Throws: `TLSError` if the certificate in use is only in memory, and the members would refuse the one in the files.
  package func checkRestart() async throws(TLSError) {
    await reload()
    guard let finding = state.withLock({ $0.finding }), finding.keptUntil != nil else { return }
    throw TLSError("\(finding); correct the file first, or restart the server to use it anyway")
  }

  private func reload(_ sources: inout Sources, onlyIfSettled: Bool) {
    let loaded = sources.certificates.update(onlyIfSettled: onlyIfSettled) {
      try TLSContexts.Source(reading: files)
    } parse: {
      try TLSContexts($0, files: files, purpose: purpose)
    }
    let hasRules = sources.fileRoles.count > 0
    let roles = sources.roles.update(onlyIfSettled: onlyIfSettled) {
      // A file that disappears must not lift its lockouts.
      try Self.readRoles(files, purpose, isRequired: hasRules)
    } parse: {
      try RolesFile($0, path: files.rolesPath)
    }
    let problems = [sources.certificates.problem, sources.roles.problem].compactMap { problem in
      problem.map { "reload failed, and the previous version stays in use: \($0)" }
    }
    let known = state.withLock { exchange(&$0.reloadProblems, with: problems) }
    for problem in problems where !known.contains(problem) || !onlyIfSettled {
      log.logger.error("\(problem)")
    }
    let contexts = sources.renewal.update(
      loaded: loaded, roles: roles ?? self.roles, hosts: sources.certifiedHosts())
    let checked = sources.renewal.finding
    let finding = sources.certificates.problem == nil ? checked : checked?.afterFailedReload
    if state.withLock({ exchange(&$0.finding, with: finding) }) != finding || !onlyIfSettled, let finding {
      log.logger.error("\(finding)")
    }
    guard contexts != nil || roles != nil else { return }
    if let roles { sources.fileRoles = roles }
    install(contexts, sources.fileRoles.applying(sources.replicated))
    state.withLock { $0.reloads += 1 }
    report("reloaded the TLS files")
  }

  /// Has each connection check its peer again, unless the rules and the certificates are the same.
  private func install(_ contexts: TLSContexts?, _ roles: RolesFile) {
    guard contexts != nil || !roles.hasSameRules(as: self.roles) else {
      return state.withLock { $0.roles = roles }
    }
    let digest = roles.tokenDigest
    let observers = state.withLock { state in
      state.contexts = contexts ?? state.contexts
      state.roles = roles
      state.tokenDigest = digest
      return Array(state.observers.values)
    }
    for observer in observers { observer() }
  }

  private static func readRoles(_ files: TLSFiles, _ purpose: Certificate.Purpose, isRequired: Bool) throws
    -> [UInt8]
  {
    guard purpose == .server else { return [] }
    if isRequired || files.roles != nil { return try CredentialFile.read(files.rolesPath) }
    return try CredentialFile.readIfPresent(files.rolesPath) ?? []
  }

  /// Has `observer` called on any thread after each reload; `nil` ends that.
  func setObserver(_ id: ObjectIdentifier, _ observer: (@Sendable () -> Void)?) {
    state.withLock { $0.observers[id] = observer }
  }

  // MARK: Replicated tokens

  package var tokenVerifier: TokenVerifier { TokenVerifier(contexts.authorities) }
  package var tokenDigest: UInt64 { state.withLock { $0.tokenDigest } }

  /// Whether this is a new member that has yet to receive the group's grants. It then denies no unknown token.
  package var awaitsGrants: Bool {
    get { state.withLock { $0.awaitsGrants } }
    set { state.withLock { $0.awaitsGrants = newValue } }
  }

  /// Replaces the verified records that apply beside the roles file. Blocks.
  package func use(replicated records: [TokenRecord]) {
    sources.withLock { sources in
      guard exchange(&sources.replicated, with: records) != records else { return }
      install(nil, sources.fileRoles.applying(records))
    }
  }

  /// The roles file in use, with a line for each replicated record that applies. Blocks.
  package func rolesText() throws -> [UInt8] {
    let (text, records) = sources.withLock { ($0.roles.inUse, $0.replicated) }
    var ledger = try TokenLedger(roles: text, records: [])
    ledger.merge(records, isAuthentic: { _ in true }, isIssued: { _ in false })
    return ledger.text
  }

  // MARK: Barred keys

  package var ownKey: KeyID? { contexts.chain.first?.keyID }
  package var bars: KeyBars { state.withLock { $0.bars } }

  /// Replaces the barred keys, and closes their connections.
  package func use(_ bars: KeyBars) {
    let observers: [@Sendable () -> Void] = state.withLock { state in
      exchange(&state.bars, with: bars).keys == bars.keys ? [] : Array(state.observers.values)
    }
    for observer in observers { observer() }
  }

  /// The rights of a client that has presented this key.
  func caller(_ identity: CallerIdentity, key: KeyID?) -> Caller {
    let isBarred = key.map(bars.keys.contains) ?? false
    return Caller(identity, roles: roles, key: key, isBarred: isBarred)
  }

  // MARK: Status

  private func report(_ event: String) {
    let contexts = contexts
    guard let own = contexts.chain.first else { return }
    log.logger.info(
      "\(event)",
      metadata: [
        "name": "\(own.name)", "expires": "\(own.expiry)",
        "cas": "\(contexts.authorities.certificates.count)",
        "roles": "\(files.rolesPath)", "rules": "\(roles.count)",
      ])
  }

  /// What an operator should act on.
  package var warnings: [String] { alarms.map(\.problem) }

  private var alarms: [(problem: String, remedy: String)] {
    let (contexts, reloadProblems, finding) = state.withLock { ($0.contexts, $0.reloadProblems, $0.finding) }
    let renew = "Correct the file, or renew it with `streamdiff certs`. The server reloads it by itself."
    var alarms = reloadProblems.map { (problem: $0, remedy: renew) }
    if let finding {
      let remedy =
        "Install a certificate with serverAuth, clientAuth, its intermediate CAs, the member's host name and the role node, "
        + "or correct the CA file or the roles. Do not restart members until then."
      alarms.append((finding.description, remedy))
    }
    if purpose == .server, files.mode == .optional {
      alarms.append(
        (
          "TLS is optional: cleartext callers have every right until the server runs with --tls required",
          "Restart with `--tls required` once all clients have certificates."
        ))
    }
    let own = finding?.keptUntil == nil ? "in \(files.certificate ?? "")" : "that is still in use"
    for (place, certificates) in [
      (own, contexts.chain), ("in \(files.ca)", contexts.authorities.certificates),
    ] {
      guard let first = Self.firstToExpire(certificates.filter(\.lifetime.isEnding)) else { continue }
      let problem = first.timeProblem ?? "expires at \(first.expiry)"
      alarms.append(("the certificate of \(first.name) \(place) \(problem)", renew))
    }
    return alarms
  }

  private static func firstToExpire(_ certificates: [Certificate]) -> Certificate? {
    certificates.min { $0.secondsLeft < $1.secondsLeft }
  }

  package func report(to report: inout StatusReport) {
    for alarm in alarms { report.alarm(.warning, alarm.problem, remedy: alarm.remedy) }
    let contexts = contexts
    let own = Self.firstToExpire(contexts.chain)?.lifetime
    let authority = Self.firstToExpire(contexts.authorities.certificates)?.lifetime
    report.add(
      .gauge("tls_certificate_seconds_left", "Time until the server's certificate expires."),
      UInt64(clamping: own?.secondsLeft ?? 0))
    report.add(
      .gauge("tls_certificate_lifetime_seconds", "Total validity of the server's certificate."),
      UInt64(clamping: own?.seconds ?? 0))
    report.add(
      .gauge("tls_ca_seconds_left", "Time until the first trusted CA expires."),
      UInt64(clamping: authority?.secondsLeft ?? 0))
    report.add(
      .gauge("tls_ca_lifetime_seconds", "Total validity of the trusted CA that expires first."),
      UInt64(clamping: authority?.seconds ?? 0))
    report.add(
      .gauge(
        "tls_certificate_unfit", "1 while other members would refuse the certificate in the server's file."),
      state.withLock { $0.finding != nil })
    let reloads = state.withLock { $0.reloads }
    report.add(.counter("tls_reloads", "Successful reloads of the TLS files."), reloads)
    log.report(to: &report)
  }
}

/// Tracks the content of files from one poll to the next.
private struct WatchedSource<Content: Equatable & Sendable>: Sendable {
  private(set) var inUse: Content
  /// `nil` if the files could not be read.
  private var lastSeen: Content?
  /// Why the files on disk are not in use.
  private(set) var problem: String?

  init(_ content: Content) {
    inUse = content
    lastSeen = content
  }

  /// Rejected content is parsed again at each poll, because a certificate can become valid with time.
  /// - Returns: the new value, if the content has changed and is valid.
  mutating func update<Value>(
    onlyIfSettled: Bool, read: () throws -> Content, parse: (Content) throws -> Value
  ) -> Value? {
    let result = Result { try read() }
    let previous = exchange(&lastSeen, with: try? result.get())
    guard !onlyIfSettled || previous == lastSeen else { return nil }
    do {
      let content = try result.get()
      let value = content == inUse ? nil : try parse(content)
      inUse = content
      problem = nil
      return value
    } catch {
      problem = "\(error)"
      return nil
    }
  }
}
