// franz-go's pkg/sr, a client that shares no code with Confluent's, manages subjects of all three formats.
// usage: sr REGISTRY
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"net/http"
	"os"
	"reflect"
	"time"

	"github.com/twmb/franz-go/pkg/sr"
)

var ctx = context.Background()

func must[T any](value T, err error) T {
	if err != nil {
		log.Panic(err)
	}
	return value
}

func equal(what string, got, want any) {
	if !reflect.DeepEqual(got, want) {
		log.Panicf("%s: got %v, want %v", what, got, want)
	}
}

func code(err error) int {
	var refusal *sr.ResponseError
	if !errors.As(err, &refusal) {
		log.Panicf("expected a refusal, got %v", err)
	}
	return refusal.ErrorCode
}

// A schema, one that refers to it by `name`, and one that is incompatible with it.
type format struct {
	kind                               sr.SchemaType
	name, base, referrer, incompatible string
}

var formats = []format{
	{sr.TypeAvro, "go.Part",
		`{"type":"record","name":"go.Part","fields":[{"name":"a","type":"int"}]}`,
		`{"type":"record","name":"go.Whole","fields":[{"name":"part","type":"go.Part"}]}`,
		`{"type":"record","name":"go.Part","fields":[{"name":"a","type":"string"}]}`},
	{sr.TypeProtobuf, "go/part.proto",
		`syntax = "proto3"; message Part { int32 a = 1; }`,
		`syntax = "proto3"; import "go/part.proto"; message Whole { Part part = 1; }`,
		`syntax = "proto3"; message Part { string a = 1; }`},
	{sr.TypeJSON, "go-part.json",
		`{"type":"integer"}`,
		`{"type":"object","properties":{"part":{"$ref":"go-part.json"}}}`,
		`{"type":"string"}`},
}

func evolve(client *sr.Client, f format) {
	subject := "go-" + f.kind.String()
	base := must(client.CreateSchema(ctx, f.name, sr.Schema{Schema: f.base, Type: f.kind}))
	references := []sr.SchemaReference{{Name: f.name, Subject: f.name, Version: base.Version}}
	referrer := sr.Schema{Schema: f.referrer, Type: f.kind, References: references}
	created := must(client.CreateSchema(ctx, subject, referrer))
	equal("looked up", must(client.LookupSchema(ctx, subject, referrer)).ID, created.ID)
	equal("by id", must(client.SchemaByID(ctx, created.ID)).References, references)
	equal("latest", must(client.SchemaByVersion(ctx, subject, -1)).Type, f.kind)
	equal("text", must(client.SchemaTextByVersion(ctx, subject, 1)), created.Schema.Schema)
	equal("referrers", must(client.SchemaReferences(ctx, f.name, 1))[0].Subject, subject)

	broken := sr.Schema{Schema: f.incompatible, Type: f.kind}
	verdict := must(client.CheckCompatibility(sr.WithParams(ctx, sr.Verbose), f.name, -1, broken))
	equal("verdict", []bool{verdict.Is, len(verdict.Messages) > 0}, []bool{false, true})
	_, err := client.CreateSchema(ctx, f.name, broken)
	equal("incompatible", code(err), 409)
	equal("set level", client.SetCompatibility(ctx, sr.SetCompatibility{Level: sr.CompatNone}, f.name)[0].Err, nil)
	equal("level", client.Compatibility(ctx, f.name)[0].Level, sr.CompatNone)
	equal("version", must(client.CreateSchema(ctx, f.name, broken)).Version, 2)
	equal("versions", len(must(client.Schemas(ctx, f.name))), 2)

	equal("referenced", code(client.DeleteSchema(ctx, f.name, 1, sr.SoftDelete)), 42206)
	equal("soft", must(client.DeleteSubject(ctx, subject, sr.SoftDelete)), []int{1})
	equal("hard", must(client.DeleteSubject(ctx, subject, sr.HardDelete)), []int{1})
	_, err = client.SchemaByID(ctx, created.ID)
	equal("gone", code(err), 40403)
	fmt.Printf("go %s: ok\n", f.kind)
}

func importWithID(client *sr.Client) {
	equal("types", len(must(client.SupportedTypes(ctx))), 3)
	equal("set mode", client.SetMode(ctx, sr.ModeImport, "go-import")[0].Err, nil)
	equal("mode", client.Mode(ctx, "go-import")[0].Mode, sr.ModeImport)
	imported := must(client.CreateSchemaWithIDAndVersion(ctx, "go-import", sr.Schema{Schema: `"bytes"`}, 5000, 9))
	equal("imported", []int{imported.ID, imported.Version}, []int{5000, 9})
	equal("reset mode", client.ResetMode(ctx, "go-import")[0].Err, nil)
	fmt.Println("go import: ok")
}

func main() {
	client := must(sr.NewClient(sr.URLs(os.Args[1]), sr.HTTPClient(&http.Client{Timeout: time.Minute})))
	for _, f := range formats {
		evolve(client, f)
	}
	importWithID(client)
}
