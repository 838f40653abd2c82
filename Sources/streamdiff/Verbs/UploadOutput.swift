import StreamDiffCore
import StreamDiffService

/// What `publish` says about its speed: the controller's figures, and the time of each stage.
struct UploadOutput {
  /// A shorter upload gets no lines, nor does a smaller one that nothing has limited.
  private static let leastSeconds: Double = 2
  private static let leastBytes: UInt64 = 64 << 10

  private let figures: ControllerFigures
  private let seconds: (scan: Double, upload: Double, wait: Double)

  /// - Parameter hasController: `false` for a repository, whose sessions run within the process.
  init(_ pushed: PushResult, waitSeconds: Double, hasController: Bool) {
    figures = hasController ? pushed.summary.controller : ControllerFigures()
    seconds = (pushed.scanSeconds, max(0, pushed.summary.seconds - pushed.scanSeconds), waitSeconds)
  }

  var lines: [String] {
    let isNotable = figures.payloadBytes >= Self.leastBytes || figures.limit == .rate
    guard let text = figures.text, figures.seconds >= Self.leastSeconds, isNotable else { return [] }
    let (scan, upload, wait) = (
      fixed(seconds.scan, digits: 1), fixed(seconds.upload, digits: 1), fixed(seconds.wait, digits: 1)
    )
    return [text, "the scan took \(scan) s, the upload \(upload) s, and the wait \(wait) s"]
  }

  var members: [(String, JSON)] {
    var (name, levels) = ("none", ClosedRange<Int32>?.none)
    switch figures.encoding {
    case .plain: break
    case .snappy: name = "snappy"
    case .patches: name = "patch"
    case .zstd(let used): (name, levels) = ("zstd", used)
    }
    let controller: [(String, JSON)] = [
      ("content_bytes", .number(figures.contentBytes)), ("payload_bytes", .number(figures.payloadBytes)),
      ("encoding", .string(name)), ("level_min", levels.map { .number(Int($0.lowerBound)) } ?? .null),
      ("level_max", levels.map { .number(Int($0.upperBound)) } ?? .null),
      ("limit", figures.limit.map { .string($0.name) } ?? .null),
      ("bytes_per_second", .number(figures.bytesPerSecond)),
      ("rtt_seconds", figures.roundTrip.map { .decimal($0.seconds) } ?? .null),
      ("loss", .decimal(figures.loss)),
    ]
    return [
      ("controller", .object(controller)), ("scan_seconds", .decimal(seconds.scan)),
      ("upload_seconds", .decimal(seconds.upload)), ("wait_seconds", .decimal(seconds.wait)),
    ]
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
