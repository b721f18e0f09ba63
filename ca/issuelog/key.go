package issuelog

import (
	"bytes"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"

	"golang.org/x/mod/sumdb/note"
	"golang.org/x/mod/sumdb/tlog"

	"github.com/chancery-project/chancery/internal/durable"
	"github.com/chancery-project/chancery/internal/infile"
)

// Files beside the tiles.
const (
	keyFile        = "log.key" // signs checkpoints, mode 0600
	publicFile     = "log.pub" // verifies them
	CheckpointFile = "checkpoint"
	lockFile       = "log.lock"
)

// JournalFiles names the two journals, which hold the entries that are not in the tree yet.
var JournalFiles = [2]string{"journal.0", "journal.1"}

// Create creates an empty log with a new key, and returns the public key. name is the log's origin. It returns
// fs.ErrExist if there is a log. After a crash, a second call completes the log under the first name.
func Create(dir, name string) (publicKey string, err error) {
	if err := durable.MakeDirs(dir); err != nil {
		return "", fmt.Errorf("creating issuance log: %w", err)
	}
	if _, err := os.Lstat(filepath.Join(dir, CheckpointFile)); err == nil {
		return "", fmt.Errorf("creating issuance log: %s: %w", dir, fs.ErrExist)
	}
	if entries, err := os.ReadDir(filepath.Join(dir, "tile")); err == nil && len(entries) > 0 {
		return "", fmt.Errorf(
			"creating issuance log: %s has the tiles of an existing log but no checkpoint; restore its checkpoint", dir)
	}
	d := &disk{dir: dir}
	secret, err := ReadSmall(filepath.Join(dir, keyFile))
	if errors.Is(err, fs.ErrNotExist) {
		var text string
		if text, _, err = note.GenerateKey(rand.Reader, name); err == nil {
			secret = []byte(text + "\n")
			err = d.replace(keyFile, secret)
		}
	}
	if err != nil {
		return "", fmt.Errorf("creating issuance log: %w", err)
	}
	signer, public, err := parseSecret(string(secret))
	if err != nil {
		return "", fmt.Errorf("creating issuance log: %s: %w", filepath.Join(dir, keyFile), err)
	}
	if err := d.replace(publicFile, []byte(public+"\n")); err != nil {
		return "", err
	}
	_, err = writeCheckpoint(d, signer, new(TileTree))
	return public, err
}

// PublicKey reads the public key from a log directory's log.pub.
func PublicKey(dir string) (string, error) {
	// not ReadCopy: any change to this file is damage
	key, err := readPublicKey(filepath.Join(dir, publicFile), ReadSmall)
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ENOTDIR) {
		return "", fmt.Errorf("%s is not an issuance log directory (issuanceLog in the server's config): %w", dir, err)
	}
	return key, err
}

// ReadPublicKey reads a copy of a log's public key; see ReadCopy.
func ReadPublicKey(path string) (string, error) { return readPublicKey(path, ReadCopy) }

// readPublicKey reads a key of the form NAME+HASH+KEY, and accepts only its canonical spelling.
func readPublicKey(path string, read func(string) ([]byte, error)) (string, error) {
	data, err := read(path)
	if err != nil {
		return "", fmt.Errorf("reading log's public key: %w", err)
	}
	key := strings.TrimSuffix(string(data), "\n")
	v, err := note.NewVerifier(key)
	if err == nil {
		name, rest, _ := strings.Cut(key, "+")
		hash, text, _ := strings.Cut(rest, "+")
		if name != v.Name() || hash != fmt.Sprintf("%08x", v.KeyHash()) || !isCanonical(text) {
			err = errors.New("it is not in canonical form")
		}
	}
	if err != nil {
		return "", fmt.Errorf("reading log's public key %s: %w; it should be one line, NAME+HASH+KEY", path, err)
	}
	return key, nil
}

// isCanonical reports whether text is canonical base64. Decoders ignore line breaks and unused bits.
func isCanonical(text string) bool {
	b, err := base64.StdEncoding.DecodeString(text)
	return err == nil && base64.StdEncoding.EncodeToString(b) == text
}

// parseSecret returns the signer of a secret key, and the public key that belongs to it.
func parseSecret(text string) (note.Signer, string, error) {
	text = strings.TrimSuffix(text, "\n")
	signer, err := note.NewSigner(text)
	if err != nil {
		return nil, "", errors.New("it does not contain a log key")
	}
	parts := strings.SplitN(text, "+", 5) // PRIVATE+KEY+NAME+HASH+KEY
	seed, err := base64.StdEncoding.DecodeString(parts[4])
	if err != nil {
		return nil, "", errors.New("it does not contain a log key")
	}
	public, err := note.NewEd25519VerifierKey(signer.Name(), publicOf(seed[1:]))
	return signer, public, err
}

// deriveSerialKey derives the key for serial numbers from the text of the log's secret key.
func deriveSerialKey(secret []byte) [sha256.Size]byte {
	mac := hmac.New(sha256.New, bytes.TrimSpace(secret))
	mac.Write([]byte("chancery serial key 1"))
	return [sha256.Size]byte(mac.Sum(nil))
}

// SerialKey returns the secret from which the serials of this log's certificates are generated. See
// audit.Log.UseSerialKey.
func (l *Log) SerialKey() [32]byte { return l.serialKey }

// ReadSmall reads a file that holds a few lines.
func ReadSmall(path string) ([]byte, error) { return infile.Read(path, 64<<10) }

// ReadCopy reads a public key or a checkpoint that was kept elsewhere. It undoes what an editor or a shell may have
// changed: the encoding, the line endings and the white space around lines.
func ReadCopy(path string) ([]byte, error) {
	data, err := ReadSmall(path)
	if err != nil {
		return nil, err
	}
	text, err := infile.Text(data)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	text = strings.TrimSpace(strings.NewReplacer("\r\n", "\n", "\r", "\n").Replace(text))
	if text == "" {
		return nil, fmt.Errorf("%s is empty", path)
	}
	lines := strings.Split(text, "\n")
	for i, line := range lines {
		lines[i] = strings.TrimSpace(line)
	}
	return []byte(strings.Join(lines, "\n") + "\n"), nil
}

// Checkpoint is a log's signed statement that its first Size entries hash to Root.
type Checkpoint struct {
	Origin string
	Size   int64
	Root   tlog.Hash
	Note   string // as signed
}

// writeCheckpoint signs the tree's size and root, replaces the checkpoint file, and returns its content.
func writeCheckpoint(d *disk, signer note.Signer, t *TileTree) ([]byte, error) {
	root := t.Root()
	text := fmt.Sprintf("%s\n%d\n%s\n", signer.Name(), t.Size, base64.StdEncoding.EncodeToString(root[:]))
	signed, err := note.Sign(&note.Note{Text: text}, signer)
	if err != nil {
		return nil, fmt.Errorf("signing checkpoint: %w", err)
	}
	return signed, d.replace(CheckpointFile, signed)
}

// ParseCheckpoint reads a checkpoint and verifies its signature with the log's public key.
func ParseCheckpoint(data []byte, publicKey string) (*Checkpoint, error) {
	v, err := note.NewVerifier(publicKey)
	if err != nil {
		return nil, fmt.Errorf("the log's public key: %w", err)
	}
	n, err := note.Open(data, note.VerifierList(v))
	if err != nil {
		return nil, fmt.Errorf("the checkpoint is not signed by %s: %w", v.Name(), err)
	}
	for _, s := range append(n.Sigs, n.UnverifiedSigs...) { // a signature does not cover its own encoding
		if !isCanonical(s.Base64) {
			return nil, fmt.Errorf("the checkpoint's signature by %s is not canonical base64", s.Name)
		}
	}
	lines := strings.Split(n.Text, "\n")
	if len(lines) < 4 || lines[0] != v.Name() {
		return nil, fmt.Errorf("the checkpoint's origin is %q; expected %s", lines[0], v.Name())
	}
	c := &Checkpoint{Origin: lines[0], Note: string(data)}
	c.Size, err = strconv.ParseInt(lines[1], 10, 64)
	if err != nil || c.Size < 0 ||
		strconv.FormatInt(c.Size, 10) != lines[1] {
		return nil, fmt.Errorf("invalid checkpoint size %q", lines[1])
	}
	root, err := base64.StdEncoding.Strict().DecodeString(lines[2])
	if err != nil || len(root) != tlog.HashSize {
		return nil, fmt.Errorf("invalid checkpoint root hash %q", lines[2])
	}
	copy(c.Root[:], root)
	return c, nil
}
