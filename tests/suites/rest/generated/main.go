// Uses the Go client of openapi-generator.
package main

import (
  "context"
  "fmt"
  "io"
  "os"
  "reflect"
  "sort"

  piccolo "example/client"
)

func must[T any](value T, err error) T {
  if err != nil {
    panic(err)
  }
  return value
}

func result[T, R any](value T, _ R, err error) T {
  return must(value, err)
}

func expect(found, wanted any) {
  if !reflect.DeepEqual(found, wanted) {
    panic(fmt.Sprint(found))
  }
}

// The generator represents bytes as a file.
func body(text string) *os.File {
  file := must(os.CreateTemp(".", "value"))
  must(file.WriteString(text))
  must(file.Seek(0, io.SeekStart))
  return file
}

func main() {
  settings := piccolo.NewConfiguration()
  settings.Servers = piccolo.ServerConfigurations{{URL: os.Getenv("URL")}}
  client := piccolo.NewAPIClient(settings)
  ctx := context.WithValue(context.Background(), piccolo.ContextAccessToken, os.Getenv("TOKEN"))
  values, documents, key := client.OneKeyAPI, client.DocumentsAPI, "a/b c"
  document := map[string]any{"name": "Ada", "tags": []any{"a", 1.0, nil}}
  read := func() string {
    return string(must(io.ReadAll(result(values.GetValue(ctx, key).Execute()))))
  }

  stored := must(values.PutValue(ctx, key).Body(body("\x00\xff\r\n")).Ttl("1h").Execute())
  expect(read(), "\x00\xff\r\n")
  must(documents.PutDocument(ctx, "doc").Body(document).Execute())
  expect(result(documents.GetDocument(ctx, "doc").Execute()), document)
  var names []string
  for _, listed := range result(client.ManyKeysAPI.ListKeys(ctx).Execute()).Keys {
    names = append(names, listed.(string))
  }
  sort.Strings(names)
  expect(names, []string{key, "doc"})

  tag := stored.Header.Get("ETag")
  must(values.PutValue(ctx, key).Body(body("second")).IfMatch(tag).Execute())
  refusal, _ := values.PutValue(ctx, key).Body(body("third")).IfMatch(tag).Execute()
  expect(refusal.StatusCode, 412)
  expect(read(), "second")

  must(values.DeleteValue(ctx, key).Execute())
  must(documents.DeleteDocument(ctx, "doc").Execute())
  must(values.PutValue(ctx, "done").Body(body("\x00\xff")).IfNoneMatch("*").Execute())
}
