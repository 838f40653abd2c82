/// The settings that operators made on a server, for all peers and for single ones, and those that result for each.
///
/// A later one of these takes precedence: the flags, what is set for all, what is set for the peer. In the latter two,
/// `tune` takes precedence over the configuration file.
public struct TuningTable: Sendable {
  /// Tunables and the texts of their values.
  public typealias Values = [Tunable: String]

  /// Values by peer; `nil` is the key of those for all.
  public typealias Overrides = [TuningPeer?: Values]

  /// Maximum number of peers with settings of their own, which take some kilobytes each.
  public static let peersLimit = 1024

  private let flags: AdaptationSettings
  private let flagged: Set<Tunable>
  /// Limits among the flags: a receiver always requests them.
  private let flaggedLimits: Values
  public private(set) var file: Overrides = [:]
  public private(set) var tuned: Overrides = [:]

  /// - Parameter flags: the tunables of the command line.
  public init(flags: [Setting]) throws(TunableError) {
    var settings = AdaptationSettings()
    for flag in flags { try settings.set(flag.name, to: flag.value) }
    self.flags = settings
    flagged = Set(flags.compactMap { Tunable(rawValue: $0.name) })
    var limits = Values()
    for flag in flags {
      if let tunable = Tunable(rawValue: flag.name), tunable.isLimit { limits[tunable] = flag.value }
    }
    flaggedLimits = limits
    try self.settings(for: nil).check()
  }

  // MARK: Resulting settings

  /// The settings with which this server sends to `peer`; `nil` for a peer without settings of its own.
  public func settings(for peer: TuningPeer?) -> AdaptationSettings {
    var settings = flags
    for (tunable, text) in values(for: peer) {
      // Checked when it was set.
      try? settings.set(tunable, to: text)
    }
    settings.fitDefaults(except: given(for: peer))
    return settings
  }

  /// The tunables that an operator has set, to any value: no receiver's request overrules them.
  public func given(for peer: TuningPeer?) -> Set<Tunable> { flagged.union(values(for: peer).keys) }

  /// The settings that this server requests when it receives: all that were set here, and the limits among the flags.
  /// (Other flags say how this server sends, and do not overrule a sender.)
  public func requestedSettings(for peer: TuningPeer?) -> [Setting] {
    Self.settings(
      of: flaggedLimits.merging(values(for: peer)) { $1 }.filter { Tunable.ofSessions.contains($0.key) })
  }

  /// The settings made for `peer` alone; `nil` for those made for all.
  public func settings(setFor peer: TuningPeer?) -> [Setting] { Self.settings(of: ownValues(of: peer)) }

  /// Peers with settings of their own.
  public var peers: [TuningPeer] {
    Set(file.keys).union(tuned.keys).compactMap(\.self).filter { !ownValues(of: $0).isEmpty }.sorted()
  }

  /// Settings that have no effect: one for all and one for each peer at most.
  public var ineffective: [Contradiction] {
    ([nil] + peers).compactMap { peer in
      let own = ownValues(of: peer).keys.sorted { $0.rawValue < $1.rawValue }
      return settings(for: peer).ineffective(among: own).map { Contradiction(peer: peer, error: $0) }
    }
  }

  private func values(for peer: TuningPeer?) -> Values {
    let values = ownValues(of: nil)
    return peer == nil ? values : values.merging(ownValues(of: peer)) { $1 }
  }

  private func ownValues(of peer: TuningPeer?) -> Values {
    (file[peer] ?? [:]).merging(tuned[peer] ?? [:]) { $1 }
  }

  private static func settings(of values: Values) -> [Setting] {
    Tunable.allCases.compactMap { tunable in
      values[tunable].map { Setting(name: tunable.rawValue, value: $0) }
    }
  }

  // MARK: Changing

  /// Settings of a peer, or of all, contradict each other.
  public struct Contradiction: Error, Hashable, Sendable, CustomStringConvertible {
    public var peer: TuningPeer?
    public var error: TunableError

    public var description: String { peer.map { "for \($0): \(error)" } ?? "\(error)" }
  }

  /// Applies all of the change or nothing. A reset removes what `tune` has set: the file's value applies again.
  public mutating func apply(_ change: TuningChange) throws(TunableError) {
    var changed = self
    changed.undo(change)
    if !change.values.isEmpty { changed.tuned[change.peer, default: [:]].merge(change.values) { $1 } }
    try changed.check(change.peer)
    self = changed
  }

  /// Takes new contents of the file.
  /// - Parameter persisted: changes that were written to the file, and no longer count as tuned.
  public mutating func replace(
    file: Overrides, persisted: [TuningChange] = []
  ) throws(Contradiction) {
    var changed = self
    changed.file = file
    for change in persisted { changed.undo(change) }
    for peer in [nil] + changed.peers {
      do throws(TunableError) {
        try changed.checkScope(of: peer)
        try changed.settings(for: peer).check()
      } catch {
        throw Contradiction(peer: peer, error: error)
      }
    }
    self = changed
  }

  /// Removes the tuned values of all tunables that the change names.
  private mutating func undo(_ change: TuningChange) {
    for peer in change.resetsPeers ? Array(tuned.keys) : [change.peer] {
      for tunable in change.reset { tuned[peer]?[tunable] = nil }
    }
    for tunable in change.values.keys { tuned[change.peer]?[tunable] = nil }
    tuned = tuned.filter { !$0.value.isEmpty }
  }

  /// Changes that make all the tuned settings again.
  public var changes: [TuningChange] {
    tuned.map { TuningChange(peer: $0, values: $1, reset: []) }
  }

  /// Checks that nothing is set for `peer` that is no matter of sessions.
  private func checkScope(of peer: TuningPeer?) throws(TunableError) {
    guard peer != nil else { return }
    let values = ownValues(of: peer)
    guard
      let tunable = Tunable.allCases.first(where: { values[$0] != nil && !Tunable.ofSessions.contains($0) })
    else { return }
    throw TunableError(tunable, "\(tunable.rawValue) is about the whole server, not about a peer")
  }

  /// Checks the settings for `changed`; after a change for all, also those of each peer.
  private func check(_ changed: TuningPeer?) throws(TunableError) {
    try checkScope(of: changed)
    try settings(for: changed).check()
    guard changed == nil else { return }
    for peer in peers {
      do throws(TunableError) {
        try settings(for: peer).check()
      } catch {
        throw TunableError(error.tunable, "\(Contradiction(peer: peer, error: error))")
      }
    }
  }
}

/// Tunables to set and to reset, for all peers or for one.
public struct TuningChange: Hashable, Sendable {
  public var peer: TuningPeer?
  /// Texts as `AdaptationSettings.text(of:)` writes them.
  public var values: [Tunable: String]
  public var reset: [Tunable]
  /// Whether the reset applies to single peers, too.
  public var resetsPeers = false

  /// A name to reset that stands for every tunable. In a change for all peers it resets single ones, too.
  public static let everything = "all"

  init(peer: TuningPeer?, values: [Tunable: String], reset: [Tunable]) {
    (self.peer, self.values, self.reset) = (peer, values, reset)
  }

  /// Parses names and values.
  /// - Throws: for a name or value that is wrong, and for settings of this change that contradict each other.
  public init(peer: TuningPeer?, settings: [Setting], reset: [String]) throws(TunableError) {
    var values: [Tunable: String] = [:]
    for setting in settings {
      let tunable = try Tunable(named: setting.name)
      let text = try tunable.normal(setting.value)
      if let earlier = values.updateValue(text, forKey: tunable), earlier != text {
        throw TunableError(tunable, "\(tunable.rawValue) is to be \(earlier) and to be \(text)")
      }
    }
    _ = try AdaptationSettings.checked(settings)
    var names: [Tunable] = []
    let isEverything = reset.contains(Self.everything)
    for name in isEverything ? Tunable.allCases.map(\.rawValue) : reset {
      let tunable = try Tunable(named: name)
      guard values[tunable] == nil else {
        throw TunableError(tunable, "\(name) is to be set and to be reset")
      }
      names.append(tunable)
    }
    self.init(peer: peer, values: values, reset: names)
    resetsPeers = isEverything && peer == nil
  }

  public var isEmpty: Bool { values.isEmpty && reset.isEmpty }
}

/// The peer for which tunables are set: all connections from one IP address.
public struct TuningPeer: Hashable, Comparable, Sendable, CustomStringConvertible {
  /// Connections have no other name.
  public let address: IPAddress

  /// - Parameter text: `V4`, `V6` or `[V6]`.
  /// - Throws: for host names, since their addresses may change, and for an address with a port.
  public init(_ text: some StringProtocol) throws(TunableError) {
    guard let (address, port) = Self.parse(text) else {
      throw TunableError(nil, "'\(text)' is not an IP address (10.0.0.7, 2001:db8::1)")
    }
    guard port == nil else {
      throw TunableError(
        nil, "'\(text)' is a single connection, and tunables are set for an address: leave out the port")
    }
    self.address = address
  }

  /// - Parameter text: a connection's peer as `status` shows it, `V4:PORT` or `[V6]:PORT`.
  /// - Returns: `nil` if it has no IP address.
  public init?(connection text: some StringProtocol) {
    guard let (address, _) = Self.parse(text) else { return nil }
    self.address = address
  }

  /// Whether the text is an IP address with a port.
  static func isConnection(_ text: some StringProtocol) -> Bool { parse(text)?.port != nil }

  private static func parse(_ text: some StringProtocol) -> (address: IPAddress, port: UInt16?)? {
    var (host, port) = (text[...], UInt16?.none)
    if let colon = text.lastIndex(of: ":"), !text[..<colon].contains(":") || text[..<colon].hasSuffix("]") {
      let digits = text[text.index(after: colon)...]
      guard digits.utf8.allSatisfy({ 0x30...0x39 ~= $0 }), let number = UInt16(digits), number > 0 else {
        return nil
      }
      (host, port) = (text[..<colon], number)
    }
    if host.hasPrefix("["), host.hasSuffix("]") { host = host.dropFirst().dropLast() }
    return IPAddress(host).map { ($0, port) }
  }

  public var description: String { address.isIPv4 ? "\(address)" : "[\(address)]" }

  public static func < (a: Self, b: Self) -> Bool { a.address < b.address }
}
