import StreamDiffCore
import StreamDiffService

/// What `publish` says about its speed: the controller's figures, and the time of each stage.
struct UploadOutput {
  /// A shorter upload gets no lines, nor does a smaller one that nothing has limited.
  private static let leastSeconds: Double = 2
  private static let leastBytes: UInt64 = 64 << 10

  /// An upload to a repository that reaches this share of `--rate-max` was limited by it.
  private static let limitedShare: Double = 0.8

  private var figures: ControllerFigures
  private let seconds: (scan: Double, upload: Double, wait: Double)
  private var bytesPerSecond: UInt64
  private var limit: SpeedLimit.Part?
  private var headline: String?

  init(_ pushed: PushResult, waitSeconds: Double) {
    figures = pushed.summary.controller
    seconds = (pushed.scanSeconds, max(0, pushed.summary.seconds - pushed.scanSeconds), waitSeconds)
    bytesPerSecond = figures.bytesPerSecond
    limit = figures.limit
    headline = figures.seconds >= Self.leastSeconds ? figures.text : nil
  }

  /// No controller sends to a repository, so the figures are those of the whole upload.
  init(_ pushed: PushResult, waitSeconds: Double, toRepositoryWith settings: AdaptationSettings?) {
    self.init(pushed, waitSeconds: waitSeconds)
    let sent = pushed.summary.bytesSent
    figures = ControllerFigures(contentBytes: figures.contentBytes, payloadBytes: sent)
    let rate = seconds.upload > 0 ? min(1e15, Double(sent) / seconds.upload) : 0
    bytesPerSecond = UInt64(rate)
    let isLimited = settings?.rateMax.map { rate >= Self.limitedShare * Double($0.bytesPerSecond) } ?? false
    limit = isLimited ? .rate : nil
    let cause = isLimited ? "; --rate-max was the limit" : ""
    let text = "uploaded \(readable(bytes: sent))\(cause) (\(readable(bytes: bytesPerSecond))/s)"
    headline = seconds.upload >= Self.leastSeconds ? text : nil
  }

  var lines: [String] {
    guard let headline, figures.payloadBytes >= Self.leastBytes || limit == .rate else { return [] }
    let (scan, upload, wait) = (
      fixed(seconds.scan, digits: 1), fixed(seconds.upload, digits: 1), fixed(seconds.wait, digits: 1)
    )
    return [headline, "the scan took \(scan) s, the upload \(upload) s, and the wait \(wait) s"]
  }

  var members: [(String, JSON)] {
    var (name, levels) = ("none", ClosedRange<Int32>?.none)
    switch figures.encoding {
    case .plain: break
    case .snappy: name = "snappy"
    case .patches(let used): (name, levels) = ("patch", used)
    case .zstd(let used): (name, levels) = ("zstd", used)
    }
    let controller: [(String, JSON)] = [
      ("content_bytes", .number(figures.contentBytes)), ("payload_bytes", .number(figures.payloadBytes)),
      ("encoding", .string(name)), ("level_min", levels.map { .number(Int($0.lowerBound)) } ?? .null),
      ("level_max", levels.map { .number(Int($0.upperBound)) } ?? .null),
      ("limit", .optional(limit?.name)),
      ("bytes_per_second", .number(bytesPerSecond)),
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
