import StreamDiffCore
import StreamDiffStorage

/// Reads entries for members that lag from the log's files, so that the node does not wait for that. It also finds out what they would
/// receive instead, and writes the maps of segments that are kept for such members alone.
final class LagReader {
  /// What a member lacks, and where it lies.
  struct Request: Sendable {
    let append: PendingAppend
    let section: LogSection
  }

  struct Result: Sendable {
    let append: PendingAppend
    let first: LogIndex
    let entries: Swift.Result<[LogEntry], StorageError>
  }

  /// What a member lacks, to estimate the difference that it makes.
  struct Estimation: Sendable {
    let member: NodeID
    /// Sections of the log that follow each other.
    var sections: [LogSection]
    /// The first entry, which the log has to keep until this is done.
    let first: LogIndex
    var estimate = DifferenceEstimate()
  }

  private struct Content: Sendable {
    var requests: [Request] = []
    var estimations: [Estimation] = []
    var maps: [SegmentMap] = []
    var isClosed = false
  }

  private enum Work: Sendable {
    case read([Request])
    case estimate(Estimation)
    case write([SegmentMap])
    case finished
  }

  private let node: NodeInbox
  /// The log's directory.
  private let directory: String
  private let fileSystem: any FileSystem
  private let reader = LogSectionReader()
  private let mailbox: Mailbox<Content>

  init(
    node: NodeInbox, log directory: String, _ fileSystem: any FileSystem, call: @escaping @Sendable () -> Void
  ) {
    (self.node, self.directory, self.fileSystem) = (node, directory, fileSystem)
    mailbox = Mailbox(Content(), call: call)
  }

  func add(_ request: Request) { mailbox.add { $0.requests.append(request) } }
  func add(_ estimation: Estimation) { mailbox.add { $0.estimations.append(estimation) } }
  func write(_ maps: [SegmentMap]) { mailbox.add { $0.maps += maps } }
  func close() { mailbox.add { $0.isClosed = true } }

  func step() -> Step {
    let work: Work? = mailbox.take { content in
      if content.isClosed { return .finished }
      if !content.requests.isEmpty {
        defer { content.requests = [] }
        return .read(content.requests)
      }
      if !content.estimations.isEmpty { return .estimate(content.estimations.removeFirst()) }
      guard !content.maps.isEmpty else { return nil }
      defer { content.maps = [] }
      return .write(content.maps)
    }
    switch work {
    case .finished: return .ended
    case nil: return .idle(until: nil)
    case .write(let maps):
      // Without a map, the next start reads the segment.
      for map in maps { try? map.write(to: directory, fileSystem) }
      return .again
    case .estimate(let estimation):
      estimate(estimation)
      return .again
    case .read(let requests):
      for request in requests {
        let entries = Swift.Result { () throws(StorageError) in try reader.read(request.section) }
        node.append(Result(append: request.append, first: request.section.first, entries: entries))
      }
      return .again
    }
  }

  /// Reads one section, so that requests for entries come between.
  private func estimate(_ estimation: Estimation) {
    var estimation = estimation
    // What cannot be read is found by whoever needs it.
    if !estimation.sections.isEmpty, let entries = try? reader.read(estimation.sections.removeFirst()) {
      for entry in entries {
        if let command = try? Command(decoding: entry.payload) { estimation.estimate.add(command) }
      }
    }
    if estimation.sections.isEmpty { node.append(estimation) } else { add(estimation) }
  }
}
