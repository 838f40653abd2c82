import StreamDiffCore
import StreamDiffService

/// What `publish` says about its speed: the controller's figures, and the time of each stage.
struct UploadOutput {
  /// Without a flag, a shorter upload gets no lines, nor does a smaller one that nothing has limited.
  private static let leastSeconds: Double = 2
  private static let leastBytes: UInt64 = 64 << 10

  /// An upload to a repository that reaches this share of `--rate-max` was limited by it.
  private static let limitedShare: Double = 0.8

  private var controller: ControllerOutput
  private let seconds: (scan: Double, upload: Double, wait: Double)
  private var headlines: [String]

  init(_ pushed: PushResult, waitSeconds: Double, given: [Setting]) {
    controller = ControllerOutput(figures: pushed.summary.controller, given: given, isSender: true)
    seconds = (pushed.scanSeconds, max(0, pushed.summary.seconds - pushed.scanSeconds), waitSeconds)
    headlines = controller.lines
    if headlines.isEmpty, isNotable, let text = controller.figures.text { headlines = [text] }
  }

  /// No controller sends to a repository, so the figures are those of the whole upload.
  init(_ pushed: PushResult, waitSeconds: Double, toRepositoryWith settings: AdaptationSettings?) {
    self.init(pushed, waitSeconds: waitSeconds, given: [])
    let sent = pushed.summary.bytesSent
    var figures = ControllerFigures(contentBytes: controller.figures.contentBytes, payloadBytes: sent)
    figures.seconds = seconds.upload
    let rate = figures.bytesPerSecond
    let cap = settings?.rateMax?.bytesPerSecond
    let isLimited = cap.map { Double(rate) >= Self.limitedShare * Double($0) } ?? false
    figures.limit = isLimited ? .rate : nil
    controller.figures = figures
    let cause = isLimited ? "; --rate-max was the limit" : ""
    let text = "uploaded \(readable(bytes: sent))\(cause) (\(readable(bytes: rate))/s)"
    headlines = isNotable || cap != nil ? [text] : []
  }

  private var isNotable: Bool {
    let figures = controller.figures
    return figures.seconds >= Self.leastSeconds
      && (figures.payloadBytes >= Self.leastBytes || figures.limit == .rate)
  }

  var lines: [String] {
    guard !headlines.isEmpty else { return [] }
    let (scan, upload, wait) = (
      fixed(seconds.scan, digits: 1), fixed(seconds.upload, digits: 1), fixed(seconds.wait, digits: 1)
    )
    return headlines + ["the scan took \(scan) s, the upload \(upload) s, and the wait \(wait) s"]
  }

  var members: [(String, JSON)] {
    [
      controller.member, ("scan_seconds", .decimal(seconds.scan)),
      ("upload_seconds", .decimal(seconds.upload)), ("wait_seconds", .decimal(seconds.wait)),
    ]
  }
}
