/// Formats bytes in units of 1000: "127.1 MB".
package func readable(bytes: some BinaryInteger) -> String {
  var amount = Double(bytes)
  guard amount >= 1000 else { return "\(Int(amount)) B" }
  var units = ["kB", "MB", "GB", "TB"][...]
  var unit = "B"
  while amount >= 1000, let next = units.popFirst() { (amount, unit) = (amount / 1000, next) }
  let tenths = Int((amount * 10).rounded())
  return "\(tenths / 10).\(tenths % 10) \(unit)"
}

/// Formats bytes in units of 1024, as tunables take them: "64MiB", "12.3MiB".
package func readable(binary bytes: some BinaryInteger) -> String {
  var amount = Double(bytes)
  var units = ["KiB", "MiB", "GiB"][...]
  var unit = "B"
  while amount >= 1024, let next = units.popFirst() { (amount, unit) = (amount / 1024, next) }
  let tenths = Int((amount * 10).rounded())
  return amount == amount.rounded() ? "\(tenths / 10)\(unit)" : "\(tenths / 10).\(tenths % 10)\(unit)"
}
