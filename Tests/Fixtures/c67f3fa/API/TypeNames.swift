// Types in the supported API of c67f3fa that its products did not export. Programs could use them, but not name them.
import StreamDiffService

func names(_: ZoneName, _: WatchUpdate, _: WatchEvent, _: WatchHistory) {}
