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
