/// Formats a time in the largest unit that it fills, with at most one decimal: "85 µs", "1.6 ms", "12 s", "3.5 h".
package func readable(seconds: Double) -> String {
  guard seconds.isFinite else { return "unknown" }
  guard seconds > 0 else { return "0 s" }
  let units: [(name: String, seconds: Double)] = [
    ("d", 86400), ("h", 3600), ("min", 60), ("s", 1), ("ms", 1e-3), ("µs", 1e-6),
  ]
  let unit = units.first { seconds >= $0.seconds } ?? ("ns", 1e-9)
  let amount = min(seconds / unit.seconds, 1e15)
  let tenths = Int((amount * 10).rounded())
  let isInteger = amount >= 100 || tenths.isMultiple(of: 10)
  return isInteger ? "\(Int(amount.rounded())) \(unit.name)" : "\(tenths / 10).\(tenths % 10) \(unit.name)"
}
