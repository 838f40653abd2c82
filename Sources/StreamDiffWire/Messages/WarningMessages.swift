import CStreamDiffProtos
import StreamDiffCore

extension MachineWarning.Kind {
  /// The value of `MachineReport.Warning.Kind` in rollout.proto.
  fileprivate var number: UInt32 {
    switch self {
    case .leftBehind: 0
    case .deleted: 2
    case .excludedDatabase: 3
    case .editedTree: 4
    case .hiddenFiles: 5
    case .applicationFiles: 7
    }
  }
}

extension MachineWarning {
  /// - Returns: `nil` for a kind that this release does not know.
  init?(_ pointer: UnsafeMutablePointer<Streamdiff__V1__MachineReport__Warning>?) throws(WireError) {
    guard let message = pointer?.pointee,
      let kind = Kind.allCases.first(where: { $0.number == message.kind.rawValue })
    else { return nil }
    let paths = try Array(message.paths, count: message.n_paths).map { path throws(WireError) in
      try ProtoCoding.reportText(path, "paths", Self.pathBytes)
    }
    self.init(kind, paths: paths, hasMore: message.more != 0)
  }

  func fill(_ message: inout Streamdiff__V1__MachineReport__Warning, _ arena: inout MessageArena) {
    message.kind = .init(rawValue: kind.number)
    message.n_paths = paths.count
    message.paths = arena.strings(paths)
    message.more = hasMore ? 1 : 0
  }
}

extension FleetWarning {
  /// - Returns: `nil` for a kind of a later release.
  init?(_ pointer: UnsafeMutablePointer<Streamdiff__V1__FleetWarning>?) throws(WireError) {
    guard let message = pointer?.pointee, let warning = try MachineWarning(message.warning) else {
      return nil
    }
    let names = try machineNames(message.names, count: message.n_names)
    self.init(warning, machines: Int(message.machines), names: names)
  }

  func fill(_ message: inout Streamdiff__V1__FleetWarning, _ arena: inout MessageArena) {
    message.warning = arena.message(streamdiff__v1__machine_report__warning__init, warning.fill)
    message.machines = UInt32(clamping: machines)
    message.n_names = names.count
    message.names = arena.strings(names)
  }
}
