package oldapi

import (
	"bytes"
	"errors"

	"google.golang.org/protobuf/proto"

	"github.com/keyquorum/keyquorum/internal/compat/oldapi/oldpb"
	"github.com/keyquorum/keyquorum/internal/fault"
	"github.com/keyquorum/keyquorum/internal/identity"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
	"github.com/keyquorum/keyquorum/rpc/jsoncodec"
)

// DecodeJSON decodes a request. If that fails at a field name of 0.0.1, it reads the body as the old request.
func DecodeJSON(decode Decoder, body []byte, into proto.Message) error {
	err := decode(body, into)
	if err == nil {
		return nil
	}
	if req, ok := into.(*v1.IssueRequest); ok && fieldOf(err) == "subject" {
		return decodeIssue(decode, body, req, err)
	}
	if req, ok := into.(*v1.InitRequest); ok && fieldOf(err) == "omitOperatorToken" {
		err = decodeInit(decode, body, req)
	}
	if fieldOf(err) == maxRetiringKeys {
		return fault.Invalid(maxRetiringKeys, NoRetiringKeys)
	}
	return err
}

const maxRetiringKeys = "settings.maxRetiringKeys"

func fieldOf(err error) string {
	if invalid, ok := errors.AsType[*fault.InvalidError](err); ok {
		return invalid.Field
	}
	return ""
}

// decodeIssue returns errMixed if the body also has fields that 0.0.1 did not have.
func decodeIssue(decode Decoder, body []byte, req *v1.IssueRequest, errMixed error) error {
	var old oldpb.IssueRequest
	if err := decode(body, &old); err != nil {
		if field := fieldOf(err); field == "user" || field == "session" || field == "renewsKeyId" {
			return errMixed
		}
		return err
	}
	*req = v1.IssueRequest{
		User: old.GetSubject(), Ttl: old.GetTtl(), Audience: old.GetAudience(), Claims: old.GetClaims(),
	}
	return checkSubject(old.GetSubject())
}

// checkSubject reports an invalid name under the field that the caller sent.
func checkSubject(name string) error {
	if err := identity.CheckName(name); err != nil {
		return fault.Invalid("subject", err.Error())
	}
	return nil
}

func decodeInit(decode Decoder, body []byte, req *v1.InitRequest) error {
	var old oldpb.InitRequest
	if err := decode(body, &old); err != nil {
		return err
	}
	if !old.GetOmitOperatorToken() {
		return fault.Invalid("omitOperatorToken", "must be true: use CreateAPIToken after Init"+seeDocs)
	}
	req.Settings = old.GetSettings()
	return nil
}

// AppendJSON is jsoncodec.Append, but repeats the user of a verdict as "subject". Every caller gets it, because
// old and new requests to verify are identical.
func AppendJSON(dst []byte, m proto.Message) ([]byte, error) {
	out, err := jsoncodec.Append(dst, m)
	if res, ok := m.(*v1.VerifyResponse); !ok || err != nil || res.GetUser() == "" {
		return out, err
	}
	// Copying the encoded name is cheaper than encoding a field. No free text comes before it.
	_, user, _ := bytes.Cut(out[len(dst):], []byte(`"user":"`))
	end := 0
	for ; user[end] != '"'; end++ {
		if user[end] == '\\' {
			end++
		}
	}
	out = append(out[:len(out)-1], `,"subject":"`...)
	return append(append(out, user[:end]...), `"}`...), nil
}
