// A fake KMS v2 plugin for tests: upstream's gRPC service with a fixed, public AES key.
//
// Upstream's mock plugin (k8s.io/kms/internal/plugins/_mock) is not part of any published Go
// module, and it needs cgo and SoftHSM.
package main

import (
	"context"
	"crypto/aes"
	"crypto/cipher"
	"flag"
	"log"
	"os"
	"os/signal"
	"syscall"
	"time"

	"k8s.io/kms/pkg/service"
)

const keyID = "fake-key"

type fake struct{ aead cipher.AEAD }

func (f fake) Encrypt(_ context.Context, _ string, data []byte) (*service.EncryptResponse, error) {
	return &service.EncryptResponse{Ciphertext: f.aead.Seal(nil, nil, data, nil), KeyID: keyID}, nil
}

func (f fake) Decrypt(_ context.Context, _ string, request *service.DecryptRequest) ([]byte, error) {
	return f.aead.Open(nil, nil, request.Ciphertext, nil)
}

func (fake) Status(context.Context) (*service.StatusResponse, error) {
	return &service.StatusResponse{Version: "v2", Healthz: "ok", KeyID: keyID}, nil
}

func main() {
	socket := flag.String("socket", "", "path of the Unix socket to listen on")
	flag.Parse()
	block, err := aes.NewCipher(make([]byte, 32))
	if err != nil {
		log.Fatal(err)
	}
	aead, err := cipher.NewGCMWithRandomNonce(block)
	if err != nil {
		log.Fatal(err)
	}
	// A killed predecessor leaves its socket behind.
	_ = os.Remove(*socket)
	go func() { log.Fatal(service.NewGRPCService(*socket, 5*time.Second, fake{aead}).ListenAndServe()) }()
	stop := make(chan os.Signal, 1)
	signal.Notify(stop, syscall.SIGTERM)
	<-stop
}
