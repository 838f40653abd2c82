import ArgumentParser
import Logging
import StreamDiffCore
import StreamDiffService

/// The flags of the commands that create or open a data directory.
struct PacksOption: ParsableArguments {
  enum DataFormat: String, CaseIterable, ExpressibleByArgument {
    case packs = "9"
    case packsWithHistory = "10"
  }

  @Flag(
    inversion: .prefixedNo,
    help: """
      Whether to store the content of files in packs beside RocksDB. By default a new data directory does, and an \
      existing one keeps its format. Release 0.3.0 cannot open a directory that has ever used packs. Without \
      --data-format, --packs writes format 9.
      """)
  var packs: Bool?

  @Option(
    help: ArgumentHelp(
      """
      The format of the data directory. 9 is that of release 0.4.0. 10 also keeps old versions in packs, which makes \
      atomic pushes and reverts faster; release 0.4.0 cannot open it. By default a new directory gets 10, and an existing \
      one keeps its format. A directory cannot return to an earlier format.
      """, valueName: "n"))
  var dataFormat: DataFormat?

  func validate() throws {
    guard packs == false, let dataFormat else { return }
    throw ValidationError("--data-format \(dataFormat.rawValue) uses packs: remove it or --no-packs")
  }

  /// `nil` without a flag.
  var requestedLayout: PieceLayout? {
    switch dataFormat {
    case .packs: .packs
    case .packsWithHistory: .packsWithHistory
    case nil: packs.map { $0 ? .packs : .database }
    }
  }

  var newLayout: PieceLayout { requestedLayout ?? .packsWithHistory }

  /// Logs a flag that asks for an older format. The server starts all the same, so that a group's members can get that flag
  /// before they are replaced one by one.
  func logEffect(on directory: String, logger: Logger) {
    guard let requested = requestedLayout, let present = Replica.layout(in: directory) else { return }
    switch requested {
    case .packs where present > requested && dataFormat != nil:
      logger.warning(
        """
        --data-format 9 has no effect, because \(directory) already has format 10; to go back, replace this member, or \
        restore an export with --data-format 9
        """)
    case .database where present > requested:
      logger.warning(
        """
        --no-packs has no effect, because \(directory) already uses packs; to go back, replace this member, or restore \
        an export with --no-packs
        """)
    case .database, .packs, .packsWithHistory: break
    }
  }
}
