public import StreamDiffStorage

// Only a `ReplicaHistory` or a `VirtualGroup` with `usesPacks` makes the calls of packs.

extension SyncPoint {
  public static var withoutPacks: [SyncPoint] { allCases.filter { !$0.rawValue.hasPrefix("pack") } }
}

extension ChangePoint {
  public static var withoutPacks: [ChangePoint] { allCases.filter { !$0.rawValue.hasPrefix("pack") } }
}

extension VirtualDisk {
  /// The failed calls after which a replica has to stop. It can do without a pack.
  var fatalFailures: [FailedCall] {
    failed.filter {
      $0.call == .change(.packMove) || !$0.path.hasSuffix(".pack") && $0.call != .sync(.packName)
    }
  }
}
