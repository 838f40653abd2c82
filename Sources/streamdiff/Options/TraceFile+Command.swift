import StreamDiffCore
import StreamDiffService

extension TraceFile {
  /// Runs `body` with a trace into the file that `--trace` names, and returns when all of it is written.
  /// - Parameter limit: the trace ends with a warning before it exceeds so many bytes.
  static func writing(
    to path: String?, atMost limit: Int = .max, _ body: (AdaptationTrace?) async throws -> Void
  ) async throws {
    guard let path else { return try await body(nil) }
    let written = Count()
    let file: TraceFile
    do {
      file = try TraceFile(path) { bytes in
        written.add(bytes)
        return written.value > limit ? "it has reached \(ByteSize(UInt64(limit)))" : nil
      } onFailure: {
        Output.complain($0)
      }
    } catch {
      throw Exit.because(of: error)
    }
    do { try await body(file.trace) } catch {
      await file.close()
      throw error
    }
    await file.close()
  }
}
