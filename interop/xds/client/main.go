// Calls an xds:/// target without pause until standard input closes, and prints one line for each call.
package main

import (
	"context"
	"fmt"
	"io"
	"log"
	"os"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	_ "google.golang.org/grpc/xds"
	"google.golang.org/protobuf/types/known/wrapperspb"
)

// call returns the name of the instance that responded, or the error. Headers are pairs of a name and a value.
func call(connection *grpc.ClientConn, method string, headers []string) string {
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	var reply wrapperspb.StringValue
	ctx = metadata.AppendToOutgoingContext(ctx, headers...)
	if err := connection.Invoke(ctx, method, wrapperspb.String(""), &reply); err != nil {
		return fmt.Sprintf("failed %s %q", status.Code(err), status.Convert(err).Message())
	}
	return "ok " + reply.Value
}

func main() {
	connection, err := grpc.NewClient(os.Args[1], grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		log.Fatal(err)
	}
	for range 2 {
		go func() {
			for {
				fmt.Println(call(connection, os.Args[2], os.Args[3:]))
				time.Sleep(5 * time.Millisecond)
			}
		}()
	}
	if _, err := io.Copy(io.Discard, os.Stdin); err != nil {
		log.Fatal(err)
	}
}
