/// Decides whether, and how, a push sends its first round as a patch against a local base. It performs no I/O. One route
/// serves all connections of a push, and each begins with the event `scanned`.
///
///     call ─┬─ the receiver has the base ───▶ judge ──▶ send ─▶ wait ─▶ compare what is left
///           ├─ it has other content ─▶ ask ─▶ judge ──▶ send ─▶ wait ─▶ compare what is left
///           ├─ it retains the base ─▶ judge ─▶ restore ─▶ send ─▶ wait ─▶ compare what is left
///           ├─ it retains a release's baseline ─▶ restore ─▶ send ─▶ wait ─▶ compare what is left
///           └─ it takes no patch ───────────────────────────────────▶ compare
///
/// No patch leaves before the deletion guard has judged the net change of the entire push. A comparison runs the guard itself.
/// A release that restores files has passed the guard already. It needs no local base, and without one its patch is empty.
package struct PushRoute: Sendable {
  package enum Action: Hashable, Sendable {
    /// Send the hello, and wait for the receiver's.
    case call(offersPatch: Bool)
    /// Ask the receiver which files of the base it has.
    case ask
    /// Ask the receiver to take the base's files from its earlier versions. Its result is `answered`.
    case restore
    /// Compare the source with this content, and run the deletion guard on the result. A refusal ends the push.
    case judge(Evidence)
    /// Encode and send the patch.
    case send
    /// The receiver applies the patch.
    case wait
    case compare
  }

  package enum Evidence: Hashable, Sendable {
    /// The base, which equals the receiver's content.
    case base
    /// The receiver, in a second call.
    case receiver
  }

  package enum Event: Sendable {
    /// The push has a `Restoration`. This precedes its first connection.
    case foundBaseline
    /// A connection begins, for the first time or after a broken one. The source may have been read again since.
    case scanned(KeyspacePosition, hasDeadlines: Bool)
    /// The hello of a receiver whose content differs from the source.
    indirect case greeted(Hello)
    /// - Parameter isWorthwhile: whether the receiver has enough of the base to repay an encoding.
    case answered(isWorthwhile: Bool)
    /// - Parameters:
    ///   - root: that of the content against which the guard has passed the push; `nil` if the second call found no slot.
    ///   - sparesEntries: whether the push leaves entries alone that the patch would delete.
    case judged(root: Digest?, sparesEntries: Bool)
    /// - Parameter contentBytes: the size of the new content in the patch.
    case encoding(contentBytes: Int)
    case sent(bytes: Int)
    /// The patch is complete.
    case written
    /// The receiver has applied some operations of the patch, or with `isSealed` all of them.
    case applied(isSealed: Bool)
    /// The base cannot be read, the patch cannot be encoded, or the receiver refuses it.
    case unusable(Fallback)
  }

  /// How often a push may begin its patch. A patch starts again after a broken connection, whereas a comparison keeps what has
  /// arrived, so attempts after the second must also have been cheap.
  package static let maximumAttempts: Int = 8

  package private(set) var action: Action = .call(offersPatch: false)
  /// Whether the receiver has applied operations of the patch.
  package private(set) var isPatched: Bool = false
  /// Why the push has given up its patch.
  package private(set) var fallback: Fallback?

  private let base: Result<KeyspacePosition, Fallback>
  private let isFiltered: Bool
  private var source: (position: KeyspacePosition, hasDeadlines: Bool) = (.empty, false)
  private var receiver: Hello?
  private var attempts: Int = 0
  /// The bytes of all attempts, and the new content in the largest patch.
  private var sentBytes: Int = 0
  private var contentBytes: Int = 0
  /// Whether patches have brought all that they can.
  private var isExhausted: Bool = false
  private var restoresBaseline: Bool = false
  private var wasPartial: Bool = false

  /// - Parameter isFiltered: whether the base was read with exclusions.
  package init(base: Result<KeyspacePosition, Fallback>, isFiltered: Bool) {
    self.base = base
    self.isFiltered = isFiltered
  }

  /// Takes the result of `action`. The receiver's messages arrive at any time, and may overtake that result.
  package mutating func step(_ event: Event) {
    switch (action, event) {
    case (_, .foundBaseline): restoresBaseline = true
    case (_, .scanned(let position, let hasDeadlines)):
      source = (position, hasDeadlines)
      action = .call(offersPatch: mayAttempt && (isWorthEncoding || restoresBaseline))
    case (.call, .greeted(let hello)): action = greeted(hello)
    case (.ask, .answered(let isWorthwhile)):
      // A resumed draft has passed the guard against the newest version.
      action = !isWorthwhile ? withdraw() : receiver?.draft == .resumed ? .send : .judge(.receiver)
    case (.restore, .answered(let isWorthwhile)): action = isWorthwhile ? .send : withdraw()
    case (.judge, .judged(let root, let sparesEntries)):
      action = judged(at: root, sparesEntries: sparesEntries)
    case (_, .encoding(let bytes)):
      contentBytes = max(contentBytes, bytes)
      wasPartial = !isReceiverAtBase
    case (_, .sent(let bytes)): sentBytes += bytes
    case (.send, .written): action = .wait
    case (.send, .applied(let isSealed)), (.wait, .applied(let isSealed)):
      isPatched = true
      isExhausted = isSealed
      if isSealed { action = .compare }
      if isSealed, !isWorthEncoding, let receiver { action = abandon(obstacle(at: receiver)) }
    case (_, .unusable(let reason)): action = abandon(reason)
    default: break
    }
  }

  /// Why the push has compared, or has compared much besides its patch.
  /// - Parameter payloadBytes: the size of all patches and chunks that it has sent.
  package func explanation(payloadBytes: UInt64) -> Fallback? {
    if let fallback { return fallback }
    return wasPartial && payloadBytes >= UInt64(sentBytes) + Fallback.notableBytes ? .otherFiles : nil
  }

  /// Why the base is no copy of a repository's keyspace; `nil` if it is one.
  package func obstacle(toStandingInFor stored: KeyspacePosition) -> Fallback? {
    switch base {
    case .failure(let reason): reason
    case .success where stored.entries == 0: .emptyKeyspace
    case .success(let base):
      base.root == stored.root
        ? nil
        : .staleBase(.init(base: base.root, keyspace: stored.root, isFiltered: isFiltered, obstacle: nil))
    }
  }

  private var mayAttempt: Bool {
    let wereCheap = attempts < 2 || sentBytes <= contentBytes / 4
    return !isExhausted && fallback == nil && attempts < Self.maximumAttempts && wereCheap
  }

  private var isWorthEncoding: Bool { isWorthEncoding(to: source.position) }

  /// Whether the local base can give a patch to this content.
  package func isWorthEncoding(to source: KeyspacePosition) -> Bool {
    guard case .success(let base) = base else { return false }
    // A source that equals its base needs no content at all, if the receiver retains that version.
    if base.root == source.root { return base.entries > 0 }
    return RootPatchPolicy(patchBytes: .max).isWorthEncoding(from: base, to: source)
  }

  private var isReceiverAtBase: Bool {
    guard case .success(let base) = base else { return false }
    return receiver?.isAtBase(of: PatchOffer(base: base.root)) == true
  }

  private mutating func greeted(_ hello: Hello) -> Action {
    receiver = hello
    if hello.takesPatch, action == .call(offersPatch: true) {
      attempts += 1
      if restoresBaseline {
        guard hello.retainsBase else { return withdraw() }
        // The comparison finds the scope of the local base's patch.
        return isWorthEncoding ? .judge(.receiver) : .restore
      }
      return isReceiverAtBase ? .judge(.base) : hello.retainsBase ? .judge(.receiver) : .ask
    }
    if isExhausted { return .compare }
    return abandon(mayAttempt && !isPatched ? obstacle(at: hello) : .patchInterrupted)
  }

  private mutating func judged(at root: Digest?, sparesEntries: Bool) -> Action {
    let usesVersion = receiver?.retainsBase == true
    // The second call sees the newest version, against which a resumed draft has passed the guard.
    let isResumed = usesVersion && receiver?.draft == .resumed && root != nil
    guard root == receiver?.root || isResumed else { return withdraw() }
    return sparesEntries ? abandon(.sparedEntries) : usesVersion ? .restore : .send
  }

  /// Gives up a partial patch. That needs no explanation if an earlier attempt has brought the files that it could.
  private mutating func withdraw() -> Action {
    if isPatched { isExhausted = true }
    guard !isPatched, let receiver else { return .compare }
    return abandon(obstacle(at: receiver))
  }

  private mutating func abandon(_ reason: Fallback) -> Action {
    fallback = fallback ?? reason
    isPatched = false
    return .compare
  }

  private func obstacle(at receiver: Hello) -> Fallback {
    switch base {
    case .failure(let reason): return reason
    case .success where receiver.draft == .resumed: return .resumedPush
    case .success where receiver.entries == 0: return .emptyKeyspace
    case .success(let base) where base.root != receiver.root:
      let obstacle: Fallback.StaleBase.Obstacle? =
        receiver.kind != .directory || !isWorthEncoding
        ? nil : receiver.takesPatch ? .fewMatches : .offerIgnored
      return .staleBase(
        .init(base: base.root, keyspace: receiver.root, isFiltered: isFiltered, obstacle: obstacle))
    case .success where receiver.deadlines != nil || source.hasDeadlines: return .deadlines
    case .success where source.position.entries == 0: return .emptySource
    case .success: return isWorthEncoding ? .offerIgnored : .mostlyNew
    }
  }
}
