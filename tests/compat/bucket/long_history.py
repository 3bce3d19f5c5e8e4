"""Makes up a long history for a partition in a mock bucket, after the pattern of its real manifest and first piece."""

from object_format import encode, head, unwrap
from servers.mock_s3 import Generated, Objects

PAGE_EXTENTS = 256


class LongHistory:
    """Each piece stands for one offset. All share the real piece's bytes, so they cannot be consumed."""

    def __init__(self, objects: Objects, cluster_prefix: str, partition_prefix: str) -> None:
        self._objects = objects
        self._cluster_prefix = cluster_prefix
        self._prefix = partition_prefix
        self._manifest = unwrap(self._read(max(objects.sizes(f"{cluster_prefix}{partition_prefix}manifests/"))))
        self._extent = self._manifest["extents"][0]
        # The leader takes objects of a later generation for its successor's, and leaves them alone.
        self._generation = self._manifest["leader_epoch"] + 1

    def piece_key(self, offset: int) -> str:
        return f"{self._cluster_prefix}{self._prefix}{self._name(offset)}.log"

    def write(self, pieces: int) -> None:
        content = self._read(self._cluster_prefix + self._extent["object"])
        for offset in range(pieces):
            self._objects.put(self.piece_key(offset), content)
        paged = pieces - pieces % PAGE_EXTENTS
        pages = [self._write_page(range(start, start + PAGE_EXTENTS)) for start in range(0, paged, PAGE_EXTENTS)]
        manifest = encode(self._manifest | {"end_offset": pieces, "pages": pages, "extents": self._extents(range(paged, pieces))})
        self._objects.put(f"{self._cluster_prefix}{self._prefix}manifests/{self._name(0)}", head(manifest) + manifest)

    def _write_page(self, offsets: range) -> dict[str, object]:
        key = f"{self._prefix}{self._name(offsets.start)}.page"
        encoded = encode(self._extents(offsets))
        # The checksum is too slow to compute while requests wait.
        first_line = head(encoded)
        page = Generated(len(first_line) + len(encoded), lambda: first_line + encode(self._extents(offsets)))
        self._objects.put(self._cluster_prefix + key, page)
        return {"object": key, "end_offset": offsets.stop}

    def _extents(self, offsets: range) -> list[object]:
        return [
            self._extent | {"object": f"{self._prefix}{self._name(offset)}.log", "base_offset": offset, "end_offset": offset + 1}
            for offset in offsets
        ]

    def _name(self, number: int) -> str:
        return f"{self._generation:010}-{number:020}-{0:016x}"

    def _read(self, key: str) -> bytes:
        content = self._objects.get(key)
        assert content is not None, f"{key} is missing"
        return bytes(content)
