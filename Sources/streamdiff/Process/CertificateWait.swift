import Logging
import StreamDiffService
import StreamDiffTransport

/// Holds a server back while its clock is before the start of its certificate, as after a boot with a flat battery.
enum CertificateWait {
  /// Polls, because the clock jumps when it is set, and the files may be replaced.
  private static let pollInterval = Duration.seconds(1)

  static func run(for files: TLSFiles, logger: Logger) async throws {
    var logged: String?
    while let reason = reason(files) {
      let now = readable(unixTime: Certificate.currentTime)
      let message = "waiting for the clock, which says \(now): \(reason)"
      if reason != logged { logger.warning("\(message); set the time, and the server starts by itself") }
      logged = reason
      ServiceManager.extendStart(status: message)
      try await Task.sleep(for: pollInterval)
    }
  }

  /// A file that cannot be read is no reason to wait: the server's start reports it.
  private static func reason(_ files: TLSFiles) -> String? {
    guard let path = files.certificate, let own = try? Certificate.all(inFile: path).first,
      let authority = try? Certificate.all(inFile: files.ca).min(by: { $0.startTime < $1.startTime })
    else { return nil }
    for (certificate, place) in [(own, path), (authority, files.ca)]
    where certificate.startTime > Certificate.currentTime {
      return "the certificate in \(place) is not valid before \(readable(timestamp: certificate.startTime))"
    }
    return nil
  }
}
