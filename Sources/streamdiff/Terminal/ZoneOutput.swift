import StreamDiffCore

extension MemberWeight {
  var zoneText: String { (zone?.description ?? "-") + (isDrained ? " (drained)" : "") }

  /// The weight with two decimals.
  var text: String {
    guard let value else { return "unknown" }
    let hundredths = Int((value * 100).rounded())
    return "\(hundredths / 100).\(hundredths / 10 % 10)\(hundredths % 10)"
  }
}
