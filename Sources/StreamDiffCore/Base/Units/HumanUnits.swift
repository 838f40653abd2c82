/// A number of bytes as people write it: `4096`, `16MB` (thousands) or `16MiB`. Only the B must be upper case.
public struct ByteSize: Hashable, Sendable, CustomStringConvertible {
  public let bytes: UInt64

  /// The units, for help texts.
  public static let units = "bytes, kB, MB, GB, TB (thousands), KiB, MiB, GiB or TiB (B: bytes, not bits)"

  public init(_ bytes: UInt64) { self.bytes = bytes }

  public init?(_ text: some StringProtocol) {
    let digits = text.prefix { $0.isASCII && $0.isNumber }
    let suffix = text.dropFirst(digits.count)
    // A lower-case b may mean bits.
    guard suffix.last != "b" else { return nil }
    let unit = suffix.lowercased()
    guard let number = UInt64(digits), let scale = Self.scales.first(where: { $0.unit == unit })?.bytes else {
      return nil
    }
    let (bytes, isTooLarge) = number.multipliedReportingOverflow(by: scale)
    guard !isTooLarge else { return nil }
    self.bytes = bytes
  }

  /// Uses the largest binary unit that leaves an integer.
  public var description: String {
    for (unit, size) in [("TiB", 40), ("GiB", 30), ("MiB", 20), ("KiB", 10)] as [(String, UInt64)]
    where bytes > 0 && bytes % (1 << size) == 0 {
      return "\(bytes >> size)\(unit)"
    }
    return "\(bytes)"
  }

  private static let scales: [(unit: String, bytes: UInt64)] = [
    ("", 1), ("b", 1), ("kb", 1000), ("mb", 1_000_000), ("gb", 1_000_000_000), ("tb", 1_000_000_000_000),
    ("kib", 1 << 10), ("mib", 1 << 20), ("gib", 1 << 30), ("tib", 1 << 40),
  ]
}

/// Bytes per second as people write them: `12MB`, `500KiB/s`, or in bits `100Mbit`.
public struct ByteRate: Hashable, Sendable, CustomStringConvertible {
  public let bytesPerSecond: UInt64

  public init(bytesPerSecond: UInt64) { self.bytesPerSecond = bytesPerSecond }

  /// - Returns: `nil` also for `100Mb`, which some read as bits and others as bytes.
  public init?(_ text: some StringProtocol) {
    guard Self.clearSpellings(of: text) == nil else { return nil }
    let size = text.hasSuffix("/s") ? text.dropLast(2) : text[...]
    let lowered = size.lowercased()
    guard lowered.hasSuffix("bit") else {
      guard let bytes = ByteSize(size) else { return nil }
      bytesPerSecond = bytes.bytes
      return
    }
    // ByteSize reads the prefix: kbit counts thousands, as kB does.
    guard let bits = ByteSize("\(lowered.dropLast(3))B") else { return nil }
    bytesPerSecond = bits.bytes / 8
  }

  /// The two meanings of an ambiguous rate such as `100Mb`: `100Mbit` and `100MB`.
  /// - Returns: `nil` when `text` is unambiguous, or not a rate.
  public static func clearSpellings(of text: some StringProtocol) -> (bits: String, bytes: String)? {
    let name = ["/s", "ps"].first { text.hasSuffix($0) }.map { text.dropLast($0.count) } ?? text[...]
    let stem = name.dropLast()
    guard name.hasSuffix("b"), ByteSize("\(stem)B") != nil else { return nil }
    return ("\(stem)bit", "\(stem)B")
  }

  /// Uses the largest unit that leaves an integer.
  public var description: String {
    let units: [(String, UInt64)] = [
      ("GB", 1_000_000_000), ("MB", 1_000_000), ("kB", 1000), ("GiB", 1 << 30), ("MiB", 1 << 20),
      ("KiB", 1 << 10),
    ]
    let fitting = units.filter { bytesPerSecond > 0 && bytesPerSecond.isMultiple(of: $0.1) }
    guard let (unit, size) = fitting.max(by: { $0.1 < $1.1 }) else { return "\(bytesPerSecond)B/s" }
    return "\(bytesPerSecond / size)\(unit)/s"
  }
}

/// A duration as people write it: an integer with its unit, `500ms`, `90s`, `5m`, `1h` or `31d`.
public struct TimeSpan: Hashable, Sendable, CustomStringConvertible {
  public let duration: Duration

  public init(_ duration: Duration) { self.duration = duration }

  public init?(_ text: some StringProtocol) {
    let units: [(String, Duration)] = [
      ("ms", .milliseconds(1)), ("s", .seconds(1)), ("m", .seconds(60)), ("h", .seconds(3600)),
      ("d", .seconds(86400)),
    ]
    guard let (unit, length) = units.first(where: { text.hasSuffix($0.0) }),
      let count = UInt32(text.dropLast(unit.utf8.count))
    else { return nil }
    duration = length * Int(count)
  }

  public var description: String {
    let (seconds, attoseconds) = duration.components
    guard attoseconds == 0 else { return "\(seconds * 1000 + attoseconds / 1_000_000_000_000_000)ms" }
    if seconds > 0, seconds % 3600 == 0 { return "\(seconds / 3600)h" }
    return seconds > 0 && seconds % 60 == 0 ? "\(seconds / 60)m" : "\(seconds)s"
  }
}

/// A fraction of 1 as people write it: `0.5%`.
///
/// Conversion moves the decimal point and never multiplies, so that a value survives printing and parsing unchanged.
public struct Percentage: Hashable, Sendable, CustomStringConvertible {
  public let share: Double

  /// - Parameter share: from 0 to 1.
  public init(_ share: Double) { self.share = share }

  /// - Returns: `nil` without `%`: `0.5` could mean a half or half a percent.
  public init?(_ text: some StringProtocol) {
    let number = text.dropLast()
    guard text.hasSuffix("%"), number.utf8.allSatisfy({ 0x30...0x39 ~= $0 || $0 == UInt8(ascii: ".") }),
      let share = Double("\(number)e-2")
    else { return nil }
    self.share = share
  }

  public var description: String {
    // "0.005", or "5e-05".
    let parts = "\(share)".split(separator: "e")
    let mantissa = parts[0].split(separator: ".")
    let digits = mantissa.joined()
    let point = mantissa[0].count + (parts.count > 1 ? Int(parts[1]) ?? 0 : 0) + 2
    let padded =
      String(repeating: "0", count: max(0, 1 - point)) + digits
      + String(repeating: "0", count: max(0, point - digits.count))
    let integer = padded.prefix(max(1, point)).drop { $0 == "0" }
    var fraction = padded.dropFirst(max(1, point))
    while fraction.last == "0" { fraction.removeLast() }
    return "\(integer.isEmpty ? "0" : integer)\(fraction.isEmpty ? "" : ".\(fraction)")%"
  }
}
