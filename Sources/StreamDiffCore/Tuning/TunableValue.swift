/// Parses the text that an operator has given for a tunable. Each error names the values that the tunable takes.
struct TunableValue {
  let tunable: Tunable
  let text: String

  private var invalid: TunableError {
    TunableError(tunable, "\(tunable.rawValue) '\(text)': it takes \(tunable.values)")
  }

  func require<Value>(_ value: Value?) throws(TunableError) -> Value {
    guard let value else { throw invalid }
    return value
  }

  private func require<Value: Comparable>(_ value: Value?, in range: ClosedRange<Value>) throws(TunableError)
    -> Value
  {
    guard let value, range.contains(value) else { throw invalid }
    return value
  }

  func choice<Choice: RawRepresentable<String>>() throws(TunableError) -> Choice {
    try require(Choice(rawValue: text))
  }
  func factor(_ range: ClosedRange<Double>) throws(TunableError) -> Double {
    try require(Double(text), in: range)
  }
  func count(_ range: ClosedRange<UInt64>) throws(TunableError) -> UInt64 {
    try require(UInt64(text), in: range)
  }
  func share() throws(TunableError) -> Double { try require(Percentage(text)?.share, in: 0...1) }

  func time(_ range: ClosedRange<Duration>) throws(TunableError) -> Duration {
    try require(TimeSpan(text)?.duration, in: range)
  }

  func bytes(_ range: ClosedRange<Int>) throws(TunableError) -> Int {
    guard let bytes = ByteSize(text).map({ Int(clamping: $0.bytes) }), range.contains(bytes) else {
      throw TunableError(tunable, "\(invalid.detail), in \(ByteSize.units)")
    }
    return bytes
  }

  func level() throws(TunableError) -> Int32 {
    guard let level = Int32(text), -7...19 ~= level, level != 0 else { throw invalid }
    return level
  }

  /// - Returns: `nil` for "none".
  func rate(from least: UInt64) throws(TunableError) -> ByteRate? {
    if let clear = ByteRate.clearSpellings(of: text) {
      throw TunableError(
        tunable,
        "\(tunable.rawValue) '\(text)': in bits that is \(clear.bits), in bytes \(clear.bytes): write which")
    }
    guard text != "none" else { return nil }
    guard let rate = ByteRate(text), rate.bytesPerSecond >= least else { throw invalid }
    return rate
  }
}
