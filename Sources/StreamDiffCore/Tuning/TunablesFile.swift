/// A server's configuration file: tunables for all peers, then for single ones.
///
///     # a comment, to the end of its line
///     chunk-max = 32KiB
///
///     [peer 10.0.0.7]
///     rate-max = 100Mbit
///
/// Changed by program, it keeps comments and order.
public struct TunablesFile: Sendable {
  /// Maximum size in bytes: the settings of `TuningTable.peersLimit` peers, and comments.
  public static let bytesLimit = 2 << 20

  public struct Problem: Error, Hashable, Sendable, CustomStringConvertible {
    /// The first line is 1.
    public var line: Int
    public var detail: String

    public init(line: Int, detail: String) { (self.line, self.detail) = (line, detail) }

    public var description: String { "line \(line): \(detail)" }
  }

  /// The first is for all peers. It has no header, and is always there.
  private var sections = [Section()]

  public init() {}

  // MARK: Reading

  /// - Throws: the first mistake, with its line.
  public init(_ bytes: [UInt8]) throws(Problem) {
    let lines: [String]
    do { lines = try ConfigurationText.lines(of: bytes) } catch {
      throw Problem(line: error.line, detail: error.detail)
    }
    for (number, line) in zip(1..., lines) {
      do throws(TunableError) {
        try read(line)
      } catch {
        throw Problem(line: number, detail: error.detail)
      }
    }
  }

  private mutating func read(_ line: String) throws(TunableError) {
    let words = Self.words(line)
    if let advice = ConfigurationText.invisibleCharacter(in: words) { throw TunableError(nil, advice) }
    if words.first == "[" {
      let section = try Self.section(words, header: line)
      guard !section.isIgnored else { return sections.append(section) }
      guard index(of: section.peer) == nil else { throw TunableError(nil, "a second section of that peer") }
      guard sections.count(where: { !$0.isIgnored }) <= TuningTable.peersLimit else {
        throw TunableError(nil, "more than \(TuningTable.peersLimit) peers")
      }
      return sections.append(section)
    }
    let last = sections.count - 1
    guard !words.isEmpty, !sections[last].isIgnored else { return sections[last].appendComment(line) }
    guard let equals = words.firstIndex(of: "=") else {
      throw TunableError(nil, "'\(words)' is neither NAME = VALUE nor [peer ADDRESS]")
    }
    let tunable = try Tunable(named: ConfigurationText.trimmed(words[..<equals]))
    let value = ConfigurationText.trimmed(words[words.index(after: equals)...])
    if let earlier = sections[last].index(of: tunable) {
      let number = firstLine(of: last) + earlier
      throw TunableError(tunable, "\(tunable.rawValue) is set in line \(number) already")
    }
    sections[last].append(Line(text: line, tunable: tunable, value: try tunable.normal(value)))
  }

  private static func section(_ words: String, header: String) throws(TunableError) -> Section {
    let prefix = "[peer "
    guard words.hasPrefix(prefix), words.hasSuffix("]") else {
      throw TunableError(nil, "'\(words)' is not [peer ADDRESS]")
    }
    let text = ConfigurationText.trimmed(words.dropFirst(prefix.count).dropLast())[...]
    if TuningPeer.isConnection(text) { return Section(ignoring: header) }
    return Section(peer: try TuningPeer(text), header: header)
  }

  // MARK: Contents

  /// The tunables of all peers and of single ones, without ignored sections.
  public var values: TuningTable.Overrides {
    var values: TuningTable.Overrides = [:]
    for section in sections where !section.isIgnored && section.lines.contains(where: { $0.tunable != nil }) {
      values[section.peer] = section.values
    }
    return values
  }

  /// Sections `[peer ADDRESS:PORT]`, which earlier versions applied to single connections. They stay in the file and
  /// have no effect; whoever reads the file should report them.
  public var ignoredSections: [Problem] {
    var (problems, line) = ([Problem](), 1)
    for section in sections {
      if section.isIgnored {
        let header = Self.words(section.lines[0].text)
        problems.append(
          Problem(
            line: line, detail: "\(header) has no effect: tunables are set for an address, without a port"))
      }
      line += section.lines.count
    }
    return problems
  }

  /// Finds the line to name for a contradiction among the values that apply to `peer`: the last line that takes part
  /// in it, in the peer's own section if there is one, else in that for all.
  /// - Parameter tunable: the one that the error names.
  /// - Returns: `nil` where no line takes part.
  public func line(of tunable: Tunable?, for peer: TuningPeer?) -> Int? {
    guard let tunable else { return nil }
    for index in [peer, nil].compactMap({ index(of: $0) }) {
      let line = sections[index].lines.lastIndex {
        $0.tunable.map { tunable.checkedWith.contains($0) } ?? false
      }
      if let line { return firstLine(of: index) + line }
    }
    return nil
  }

  public var bytes: [UInt8] {
    Array(sections.lazy.flatMap(\.lines).map { $0.text + "\n" }.joined().utf8)
  }

  private func index(of peer: TuningPeer?) -> Int? {
    sections.firstIndex { !$0.isIgnored && $0.peer == peer }
  }

  /// The number of a section's first line in the file.
  private func firstLine(of index: Int) -> Int { sections[..<index].reduce(1) { $0 + $1.lines.count } }

  // MARK: Changing

  /// Sets and removes the tunables that the change names. Ignored sections stay.
  public mutating func apply(_ change: TuningChange) {
    for (tunable, text) in change.values.sorted(by: { $0.key.rawValue < $1.key.rawValue }) {
      sections[section(for: change.peer)].set(tunable, to: text)
    }
    // Remove afterwards: a section that becomes empty is removed, too.
    let peers = change.resetsPeers ? sections.filter { !$0.isIgnored }.map(\.peer) : [change.peer]
    for peer in peers {
      for tunable in change.reset { remove(tunable, for: peer) }
    }
  }

  /// - Returns: the index of the peer's section, which is added if there is none.
  private mutating func section(for peer: TuningPeer?) -> Int {
    guard let peer else { return 0 }
    if let index = index(of: peer) { return index }
    if sections.count > 1 || !sections[0].lines.isEmpty { sections[sections.count - 1].appendComment("") }
    sections.append(Section(peer: peer, header: "[peer \(peer)]"))
    return sections.count - 1
  }

  private mutating func remove(_ tunable: Tunable, for peer: TuningPeer?) {
    guard let index = index(of: peer), sections[index].remove(tunable) else { return }
    guard index > 0, sections[index].isEmpty else { return }
    sections.remove(at: index)
    // At the end of the file, the blank lines before it go as well.
    if index == sections.count { sections[index - 1].removeBlankEnd() }
  }

  // MARK: Text

  /// The line without comment and surrounding space.
  private static func words(_ line: String) -> String {
    ConfigurationText.trimmed(ConfigurationText.withPlainSpaces(line.prefix { $0 != "#" }))
  }

  private struct Line {
    var text: String
    /// `nil` for a header, a comment, a blank line, and any line of an ignored section.
    var tunable: Tunable?
    var value = ""

    var isBlank: Bool { ConfigurationText.trimmed(text).isEmpty }
  }

  private struct Section {
    let peer: TuningPeer?
    /// Whether it is one for a single connection.
    let isIgnored: Bool
    /// All lines, the header included.
    private(set) var lines: [Line] = []
    /// Index of the next new value: behind the last value, or behind the header and the comments that follow it.
    private var end = 0
    private var hasValues = false

    init() { (peer, isIgnored) = (nil, false) }

    init(peer: TuningPeer, header: String) {
      (self.peer, isIgnored, lines, end) = (peer, false, [Line(text: header)], 1)
    }

    init(ignoring header: String) { (peer, isIgnored, lines, end) = (nil, true, [Line(text: header)], 1) }

    var values: TuningTable.Values {
      var values: TuningTable.Values = [:]
      for line in lines { if let tunable = line.tunable { values[tunable] = line.value } }
      return values
    }

    func index(of tunable: Tunable) -> Int? { lines.firstIndex { $0.tunable == tunable } }

    /// Whether nothing but the header is left. A comment keeps the section.
    var isEmpty: Bool {
      lines.dropFirst().allSatisfy(\.isBlank) && !(lines.first?.text.contains("#") ?? false)
    }

    mutating func append(_ line: Line) {
      lines.append(line)
      (end, hasValues) = (lines.count, true)
    }

    /// Appends a comment or a blank line.
    mutating func appendComment(_ text: String) {
      let line = Line(text: text)
      // Comments that begin a section stay in front of what is added to it.
      let isAtStart = !hasValues && end == lines.count
      lines.append(line)
      if isAtStart, !line.isBlank { end = lines.count }
    }

    mutating func set(_ tunable: Tunable, to value: String) {
      var line = Line(text: "\(tunable.rawValue) = \(value)", tunable: tunable, value: value)
      if let index = index(of: tunable) {
        let text = lines[index].text
        if let comment = text.firstIndex(of: "#") { line.text += " \(text[comment...])" }
        lines[index] = line
      } else {
        lines.insert(line, at: end)
        end += 1
      }
    }

    /// - Returns: whether it was there.
    mutating func remove(_ tunable: Tunable) -> Bool {
      guard let index = index(of: tunable) else { return false }
      lines.remove(at: index)
      end -= 1
      return true
    }

    mutating func removeBlankEnd() {
      while let last = lines.last, last.isBlank { lines.removeLast() }
      end = min(end, lines.count)
    }
  }
}
