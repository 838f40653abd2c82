import Glibc

extension RepositoryHead {
  /// How a user names a version.
  package enum Selector: Hashable, Sendable {
    case latest
    case number(UInt64)
    /// The newest version made at or before these Unix seconds.
    case time(UInt64)

    /// - Parameter text: `12`, `v12`, or a time as in RFC 3339. The seconds, the zone or the whole time of day may be
    ///   missing; the defaults are zero and UTC.
    package init?(_ text: String) {
      if let number = Self.digits(text.utf8.dropFirst(text.hasPrefix("v") ? 1 : 0)) {
        self = .number(UInt64(number))
      } else if let time = Self.seconds(Array(text.utf8)) {
        self = .time(time)
      } else {
        return nil
      }
    }

    /// Formats Unix seconds as in RFC 3339, in UTC.
    package static func text(ofTime seconds: UInt64) -> String {
      var (time, parts) = (time_t(clamping: seconds), tm())
      var text = [CChar](repeating: 0, count: 64)
      guard gmtime_r(&time, &parts) != nil else { return "\(seconds)" }
      let length = strftime(&text, text.count, "%Y-%m-%dT%H:%M:%SZ", &parts)
      return String(decoding: text.prefix(length).map(UInt8.init(bitPattern:)), as: UTF8.self)
    }

    private static func digits(_ text: some Collection<UInt8>) -> Int? {
      text.allSatisfy { 0x30...0x39 ~= $0 } ? Int(String(decoding: text, as: UTF8.self)) : nil
    }

    private static func seconds(_ text: [UInt8]) -> UInt64? {
      var rest = text[...]
      func field(_ width: Int, after separators: String) -> Int32? {
        guard rest.count > width, let first = rest.first, separators.utf8.contains(first),
          let number = digits(rest.dropFirst().prefix(width))
        else { return nil }
        rest = rest.dropFirst(width + 1)
        return Int32(number)
      }
      guard let year = digits(rest.prefix(4)) else { return nil }
      rest = rest.dropFirst(4)
      guard let month = field(2, after: "-"), let day = field(2, after: "-") else { return nil }
      var (parts, offset) = (tm(), 0)
      (parts.tm_year, parts.tm_mon, parts.tm_mday) = (Int32(year - 1900), month - 1, day)
      if let hour = field(2, after: "Tt ") {
        guard let minute = field(2, after: ":") else { return nil }
        (parts.tm_hour, parts.tm_min, parts.tm_sec) = (hour, minute, field(2, after: ":") ?? 0)
        let sign = rest.first == UInt8(ascii: "-") ? -1 : 1
        if let hours = field(2, after: "+-") {
          guard hours < 24, let minutes = field(2, after: ":"), minutes < 60 else { return nil }
          offset = sign * Int(hours * 3600 + minutes * 60)
        } else if rest.first == UInt8(ascii: "Z") || rest.first == UInt8(ascii: "z") {
          rest = rest.dropFirst()
        }
      }
      // timegm normalizes its argument, which reveals 30 February and the like.
      let given = (parts.tm_mon, parts.tm_mday, parts.tm_hour, parts.tm_min, parts.tm_sec)
      let time = timegm(&parts)
      guard rest.isEmpty, given == (parts.tm_mon, parts.tm_mday, parts.tm_hour, parts.tm_min, parts.tm_sec)
      else { return nil }
      return UInt64(exactly: time - offset)
    }
  }

  package func version(_ selector: Selector) throws(RepositoryError) -> Version {
    guard let oldest = versions.first, let newest = versions.last else {
      throw RepositoryError(
        .notFound, "the repository has no version yet: `streamdiff repo backup` or `push --repo` adds one")
    }
    switch selector {
    case .latest: return newest
    case .number(let number):
      if let version = versions.first(where: { $0.number == number }) { return version }
      let fate = (1..<nextVersion).contains(number) ? "has been pruned" : "does not exist"
      throw RepositoryError(
        .notFound,
        "version \(number) \(fate); the newest is \(newest.number), and `streamdiff repo log` lists all")
    case .time(let time):
      if let version = versions.last(where: { $0.time <= time }) { return version }
      throw RepositoryError(
        .notFound,
        "the repository has no version from \(Selector.text(ofTime: time)) or earlier; "
          + "the oldest is from \(Selector.text(ofTime: oldest.time))")
    }
  }
}
