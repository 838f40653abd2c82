/// The order in which the trees of a deployment were last live. It is that of their serial numbers until a rollback switches to a
/// kept tree. That switch records the order, and the trees that are built later come before all recorded ones.
///
///     serial numbers in decimal, separated by spaces, the latest first
package struct TreeOrder: Equatable, Sendable {
  /// Further trees go by their serial numbers.
  private static let capacity: Int = 256

  private let recorded: [UInt32]

  /// Takes damaged text for no record.
  package init(text: String) {
    let words = text.split(separator: " ")
    let serials = words.compactMap { UInt32($0) }
    recorded = serials.count == words.count ? serials : []
  }

  private init(recorded: [UInt32]) { self.recorded = recorded }

  package var text: String { recorded.map(String.init).joined(separator: " ") }

  /// Whether the first tree was live more recently.
  package func precedes(_ first: UInt32, _ second: UInt32) -> Bool {
    (rank(of: first), second) < (rank(of: second), first)
  }

  /// The order after a switch to a kept tree.
  package func reusing(_ serial: UInt32, among serials: [UInt32]) -> TreeOrder {
    let others = serials.filter { $0 != serial }.sorted(by: precedes).prefix(Self.capacity)
    // The highest number stays recorded after its tree is gone, so that no later tree gets it.
    let highest = nextSerial(among: serials) &- 1
    return TreeOrder(
      recorded: [serial] + others + (highest == serial || others.contains(highest) ? [] : [highest]))
  }

  package func nextSerial(among serials: [UInt32]) -> UInt32 { ((serials + recorded).max() ?? 0) &+ 1 }

  /// The tree that was live just before the latest switch to this one.
  package func predecessor(of serial: UInt32) -> UInt32? {
    if let index = recorded.firstIndex(of: serial) { return recorded.dropFirst(index + 1).first }
    return serial &- 1 == recorded.max() ? recorded.first : serial &- 1
  }

  private func rank(of serial: UInt32) -> Int {
    recorded.firstIndex(of: serial) ?? (serial > recorded.max() ?? 0 ? -1 : recorded.count)
  }
}
