package publish

import "testing"

func TestContentHash(t *testing.T) {
	for checksum, good := range map[string]bool{
		"":                                     true,
		"etag:whatever":                        true,
		"crc64-ecma:11051210869376104954":      true, // the check value of CRC-64/XZ in the catalogue of CRC algorithms, for "123456789"
		"crc64-ecma:1":                         false,
		"crc64-nvme:12577168950296156296":      true,
		"crc64-nvme:1":                         false,
		"crc32:cbf43926":                       true,
		"crc32:cbf43927":                       false,
		"crc32c:e3069283":                      true,
		"crc32c:cbf43926":                      false,
		"md5:25f9e794323b453885f5181f1b624d0b": true,
		"md5:00":                               false,
		"git-blob:e2e107ac61ac259b87c544f6e7a4eb03422c6c21": true, // the output of git hash-object
		"git-blob:00": false,
		"sha256:15e2b0d3c33891ebb0f1ef609ec419420c20e320ce94c65fbc8c3312448eb225": true,
		"sha256:00": false,
	} {
		h := newContentHash(checksum, 9)
		h.Write([]byte("123456789"))
		if _, err := h.verifyChecksum(); (err == nil) != good {
			t.Errorf("%q: %v", checksum, err)
		}
	}
}
