// The type of `ServerConfiguration.watchHistory`.
@_exported import enum StreamDiffReplica.WatchHistory
// A program that embeds a replica uses the client's types too: addresses, errors and the client itself.
@_exported public import StreamDiffSync
