import StreamDiffCore
import StreamDiffService

/// What a transfer's summary says about the controller, as text and as JSON.
struct ControllerOutput {
  var figures: ControllerFigures
  /// The controller's flags on the command line.
  let given: [Setting]
  /// Whether the command has sent the content. Otherwise its patches were encoded before it began.
  let isSender: Bool
  var isVerbose: Bool = false

  /// Empty unless the user has asked for the summary.
  var lines: [String] {
    guard isVerbose || !given.isEmpty else { return [] }
    guard !ignored.isEmpty else { return [figures.fullText] }
    let cause =
      isSender ? "the changes travelled as a patch" : "the content was encoded beforehand as a patch"
    let flags = ignored.map { "--\($0)" }.joined(separator: ", ")
    return [
      figures.fullText,
      "\(cause), to which \(flags) \(ignored.count == 1 ? "does" : "do") not apply; --delta never turns patches off",
    ]
  }

  private var ignored: [String] {
    guard figures.hasPatches else { return [] }
    let tunables = given.compactMap { Tunable(rawValue: $0.name) }
    return AdaptationSettings.ignoredByPatches(among: tunables, isStored: !isSender).map(\.rawValue)
  }

  var member: (String, JSON) {
    var (name, levels) = ("none", ClosedRange<Int32>?.none)
    switch figures.encoding {
    case .plain: break
    case .snappy: name = "snappy"
    case .patches(let used): (name, levels) = ("patch", used)
    case .zstd(let used): (name, levels) = ("zstd", used)
    }
    let members: [(String, JSON)] = [
      ("content_bytes", .number(figures.contentBytes)), ("payload_bytes", .number(figures.payloadBytes)),
      ("encoding", .string(name)), ("level_min", levels.map { .number(Int($0.lowerBound)) } ?? .null),
      ("level_max", levels.map { .number(Int($0.upperBound)) } ?? .null),
      ("chunk_min", .optional(figures.chunkSizes?.lowerBound)),
      ("chunk_max", .optional(figures.chunkSizes?.upperBound)),
      ("limit", .optional(figures.limit?.name)),
      ("bytes_per_second", .number(figures.bytesPerSecond)),
      ("rtt_seconds", figures.roundTrip.map { .decimal($0.seconds) } ?? .null),
      ("loss", .decimal(figures.loss)), ("not_applied", .array(ignored.map { .string($0) })),
    ]
    return ("controller", .object(members))
  }
}

extension SpeedLimit.Part {
  fileprivate var name: String {
    switch self {
    case .source: "source"
    case .processor: "processor"
    case .network: "network"
    case .rate: "rate"
    case .receiver: "receiver"
    case .window: "window"
    }
  }
}
