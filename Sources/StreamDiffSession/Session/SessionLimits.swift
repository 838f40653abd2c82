/// Bounds of a session beyond those of its machines (`SyncLimits`), each with its unit and reason.
///
/// A stream that nobody reads costs its sender at most 3 MiB, and for a few seconds also its codec context: 1 MiB at
/// level 1, 3.4 MiB at level 12. One that was read at high speed before costs up to 4 MiB more.
public enum SessionLimits {
  /// Encoded operations of a batch, in bytes, before the one that exceeds it: two chunks of the usual size, or one large
  /// chunk, which is the batch itself where it is not compressed. Three batches are in memory while nobody reads: one cut into
  /// chunks, one that waits, one whose values are being read.
  public static func batchBytes(forChunks bytes: Int) -> Int { max(128 << 10, bytes) }
  /// Operations of a batch: small ones cost more than their bytes.
  public static let batchOperations = 1024
  /// Memory in which a sender notes the changed files of a round, for renames and deltas: about 300 bytes for each file
  /// and 12 for each piece. A server that is pulled from allows less, because it has many sessions.
  static let pushedChangesBytes = 256 << 20
  static let pulledChangesBytes = 32 << 20
  /// Memory in which a round's changes are searched for renames: about 250 bytes for each old and each new path, and 16 for
  /// each renamed piece. That is enough for 500,000 renamed files, or 150 GB.
  static let renameBytes = 256 << 20
  /// Complete files of a pull that wait for one sync before they replace the old ones: enough to make a sync cheap for
  /// each, few enough to bound their disk space.
  package static let unsyncedFiles = (files: 1024, bytes: 64 << 20)
  /// A batch that replaces no file grows to this size while the previous one is synced, so a slow disk gets fewer syncs.
  package static let unsyncedNewFiles = (files: 8192, bytes: 512 << 20)
  /// Received operations that a pull into a directory has not written yet. It accepts one more run while they are fewer,
  /// which is enough for receiving and writing to overlap.
  package static let unwrittenBytes = 2 << 20
  /// Buffers of 1 MiB in which the scan of a first push is ahead of its session: enough to keep a dozen threads busy.
  package static let scanBuffers: Int = 16
  /// How long that scan waits for its session, which needs about four round trips. It then proceeds alone.
  package static let scanWait: Duration = .seconds(2)
  /// Batches that wait to be sent: one is enough for reading, compressing and sending to overlap.
  public static let waitingBatches = 1
  /// Messages of a receiver that wait to be sent; of acknowledgements only the newest waits.
  public static let receiverMessages = 4
  /// Bytes that travel around a chunk's payload: its header, the message prefix and the frame.
  public static let chunkEnvelope = 64
  /// Sessions that a server runs at once by default: each holds its buffers and a view of the state.
  public static let sessions = 64
  /// Sessions of one connection: no client takes them all.
  public static let sessionsOfPeer = 16
  /// A session without a message for so long can be ended in favour of a new one, sooner than the new one's client gives
  /// up. The ended client begins again where it was.
  public static let idleGrace = Duration.seconds(5)
  /// Ends a session in which no message went either way for so long; a peer may have to read a slow disk.
  public static let idle = Duration.seconds(300)
  /// Time for one page of a scan to leave: a scan holds a view, and with it all that has been overwritten since.
  ///
  /// A low `server-rate-max` must therefore leave about 5 kB/s for each running `scan`, `ls` or `snapshot export`.
  public static let scanPage = Duration.seconds(60)
}
