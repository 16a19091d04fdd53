package seal

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/tink-crypto/tink-go/v2/insecurecleartextkeyset"
	"github.com/tink-crypto/tink-go/v2/keyset"
)

// format is the version of the keyring's text that this build writes, and the highest that it reads.
const format = 1

// MaxText is the maximum size of a stored keyring, in bytes. One with MaxKeys keys has about 10 KiB.
const MaxText = 64 << 10

// text is a keyring as it is stored, in JSON.
type text struct {
	Format    int             `json:"format"`
	Keyset    json.RawMessage `json:"keyset"`
	GossipKey []byte          `json:"gossipKey"`
}

// newText makes a keyring in its stored form.
func newText() ([]byte, error) {
	handle, err := newMasterKey()
	if err != nil {
		return nil, err
	}
	gossip := make([]byte, GossipKeySize)
	defer clear(gossip)
	fill(gossip)
	return encode(handle, gossip)
}

func encode(handle *keyset.Handle, gossip []byte) ([]byte, error) {
	var open bytes.Buffer
	defer func() { clear(open.Bytes()) }()
	if err := insecurecleartextkeyset.Write(handle, keyset.NewJSONWriter(&open)); err != nil {
		return nil, fmt.Errorf("writing the keyset: %w", err)
	}
	b, err := json.MarshalIndent(text{format, open.Bytes(), gossip}, "", "  ")
	if err != nil {
		return nil, fmt.Errorf("writing the keyring: %w", err)
	}
	return append(b, '\n'), nil
}

// Parse reads a stored keyring. Errors are worded to follow the keyring's name, and have no part of the content.
func Parse(b []byte) (*Keyring, error) {
	handle, gossip, err := decodeText(b)
	if err != nil {
		return nil, err
	}
	k, err := newKeyring(handle, gossip)
	if err != nil {
		return nil, fmt.Errorf("cannot be used: %w", err)
	}
	return k, nil
}

// change returns the stored keyring b with the keyset changed by do, after checking that it can be read again.
func change(b []byte, do func(*keyset.Manager) error) ([]byte, error) {
	handle, gossip, err := decodeText(b)
	if err != nil {
		return nil, err
	}
	defer clear(gossip[:])
	manager := keyset.NewManagerFromHandle(handle)
	if err := do(manager); err != nil {
		return nil, err
	}
	if handle, err = manager.Handle(); err != nil {
		return nil, fmt.Errorf("changing the keyset: %w", err)
	}
	if _, err := newKeyring(handle, gossip); err != nil {
		return nil, fmt.Errorf("would be invalid after this change: %w", err)
	}
	return encode(handle, gossip[:])
}

func decodeText(b []byte) (*keyset.Handle, *[GossipKeySize]byte, error) {
	var members map[string]json.RawMessage // by their exact names, unlike the fields of a struct
	if err := json.Unmarshal(b, &members); err != nil {
		return nil, nil, errors.New("is damaged: it is not the JSON of a keyring")
	}
	defer func() {
		for _, value := range members {
			clear(value)
		}
	}()
	var version int // first, as a newer format may have any other members
	if json.Unmarshal(members["format"], &version) != nil || version < 1 {
		return nil, nil, errors.New(`is damaged: its "format" is missing or not a version number`)
	}
	if version > format {
		return nil, nil, fmt.Errorf("has format %d, and this build reads up to %d: use a newer keyquorum", version, format)
	}
	var gossip []byte
	if json.Unmarshal(members["gossipKey"], &gossip) != nil || len(gossip) != GossipKeySize {
		return nil, nil, fmt.Errorf(`is damaged: its "gossipKey" is missing or not %d bytes in base64`, GossipKeySize)
	}
	handle, err := insecurecleartextkeyset.Read(keyset.NewJSONReader(bytes.NewReader(members["keyset"])))
	if err != nil {
		return nil, nil, errors.New(`is damaged: its "keyset" is missing or not a Tink keyset`)
	}
	if count(b) != len(members) {
		return nil, nil, errors.New("is damaged: it has a duplicate field")
	}
	if len(members) != 3 {
		return nil, nil, errors.New(`has fields other than "format", "keyset" and "gossipKey"`)
	}
	return handle, (*[GossipKeySize]byte)(gossip), nil
}

// count returns how many members the JSON object in b has. Unlike a map, it counts duplicate names.
func count(b []byte) (n int) {
	dec := json.NewDecoder(bytes.NewReader(b))
	_, _ = dec.Token() // b is known to be an object
	for ; dec.More(); n++ {
		var value json.RawMessage
		_, _ = dec.Token()
		_ = dec.Decode(&value)
		clear(value)
	}
	return n
}
