public import StreamDiffStorage

// Simulated replicas have no packs. `PackHistoryTests` covers those calls.

extension SyncPoint {
  public static var withoutPacks: [SyncPoint] { allCases.filter { !$0.rawValue.hasPrefix("pack") } }
}

extension ChangePoint {
  public static var withoutPacks: [ChangePoint] { allCases.filter { !$0.rawValue.hasPrefix("pack") } }
}
