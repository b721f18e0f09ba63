package join

import (
	"encoding/base64"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/internal/infile"
)

const (
	// joinTokenPrefix lets people and secret scanners recognize a join token.
	joinTokenPrefix = "chjoin1_"
	// MaxJoinToken limits the length of a printed join token.
	MaxJoinToken = 8 << 10
	pinSize      = 16 // bytes of trust.KeyFingerprint
)

// EncodeJoinToken returns the printed form of a join token: a prefix, then the content and its checksum in base64url.
func EncodeJoinToken(t *adminv1.JoinTokenContent) (string, error) {
	b, err := proto.Marshal(t)
	if err != nil {
		return "", fmt.Errorf("encoding join token: %w", err)
	}
	b = binary.BigEndian.AppendUint32(b, crc32.ChecksumIEEE(b))
	return joinTokenPrefix + base64.RawURLEncoding.EncodeToString(b), nil
}

// ParseJoinToken reads a printed join token. It ignores a byte order mark and white space, such as the line breaks that
// a terminal adds. Errors never quote the token.
func ParseJoinToken(s string) (*adminv1.JoinTokenContent, error) {
	if len(s) > MaxJoinToken {
		return nil, fmt.Errorf("the join token is longer than %d bytes", MaxJoinToken)
	}
	s, err := infile.Text([]byte(s))
	if err != nil {
		return nil, fmt.Errorf("not a join token: %w", err)
	}
	s = strings.Join(strings.Fields(s), "")
	encoded, ok := strings.CutPrefix(s, joinTokenPrefix)
	if !ok {
		return nil, fmt.Errorf("not a join token: expected the output of `chancery join-token create`, which starts "+
			"with %s", joinTokenPrefix)
	}
	damaged := errors.New("the join token is incomplete or was changed; copy all of it again")
	b, err := base64.RawURLEncoding.DecodeString(encoded)
	n := len(b) - crc32.Size
	if err != nil || n < 0 || crc32.ChecksumIEEE(b[:n]) != binary.BigEndian.Uint32(b[n:]) {
		return nil, damaged
	}
	t := new(adminv1.JoinTokenContent)
	if proto.Unmarshal(b[:n], t) != nil || len(t.GetPin()) != pinSize || len(t.GetSecret()) == 0 {
		return nil, damaged
	}
	return t, nil
}
