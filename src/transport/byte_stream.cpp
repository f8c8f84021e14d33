#include "transport/byte_stream.hpp"

#include "base/descriptor.hpp"
#include "transport/addresses.hpp"
#include "transport/tcp_connect.hpp"
#include "transport/waiting_socket.hpp"

#include <system_error>

#include <openssl/err.h>
#include <openssl/ssl.h>
#include <poll.h>

namespace outbox::transport {
namespace {

class PlainStream : public ByteStream {
  public:
    PlainStream(const Endpoint &endpoint, Deadline deadline) : socket_(connect_tcp(endpoint, deadline)) {}

    std::size_t read(std::span<char> buffer) override
    {
        return checked(recv(socket(), buffer.data(), buffer.size(), 0));
    }
    std::size_t write(std::span<const char> bytes) override
    {
        return checked(send(socket(), bytes.data(), bytes.size(), MSG_NOSIGNAL));
    }
    int socket() const final { return socket_.fd(); }

    void wait(bool for_write, Deadline deadline) const final
    {
        if (!is_ready(for_write, deadline))
            throw Error(Error::Kind::unreachable, "the broker did not answer within connect_timeout");
    }

  protected:
    bool is_ready(bool for_write, Deadline deadline) const
    {
        pollfd wanted{socket(), static_cast<short>(for_write ? POLLIN | POLLOUT : POLLIN), 0};
        return Deadline::clock::now() < deadline &&
               poll(&wanted, 1, static_cast<int>(time_left(deadline).count())) != 0;
    }

  private:
    static std::size_t checked(ssize_t result)
    {
        if (result == 0)
            throw ConnectionEnded("the broker closed it");
        if (result < 0 && errno != EAGAIN && errno != EINTR)
            throw ConnectionEnded(std::generic_category().message(errno));
        return static_cast<std::size_t>(std::max<ssize_t>(result, 0));
    }

    Descriptor socket_;
};

class TlsStream final : public PlainStream {
  public:
    TlsStream(const Endpoint &endpoint, const Tls &tls, Deadline deadline) : PlainStream(endpoint, deadline)
    {
        ERR_clear_error();
        const std::unique_ptr<SSL_CTX, decltype(&SSL_CTX_free)> context(SSL_CTX_new(TLS_client_method()), SSL_CTX_free);
        if (!context)
            throw std::bad_alloc();
        configure_tls(context.get(), tls, endpoint.host);
        ssl_.reset(SSL_new(context.get()));
        if (!ssl_ || SSL_set_fd(ssl_.get(), socket()) != 1)
            throw std::bad_alloc();
        SSL_set_mode(ssl_.get(), SSL_MODE_ENABLE_PARTIAL_WRITE | SSL_MODE_ACCEPT_MOVING_WRITE_BUFFER);
        if (!is_address(endpoint.host))
            SSL_set_tlsext_host_name(ssl_.get(), endpoint.host.c_str());
        if (const std::string problem = shake_hands(deadline); !problem.empty())
            throw Error(Error::Kind::unreachable, "could not connect to broker " + endpoint.host + " port " +
                                                      std::to_string(endpoint.port) + " by TLS: " + problem);
        hint_ = client_certificate_hint(tls);
    }

    std::size_t read(std::span<char> buffer) override
    {
        ERR_clear_error(); // other code in this process, such as pgcrypto, can leave errors that would count as ours
        const std::size_t count = checked(SSL_read(ssl_.get(), buffer.data(), static_cast<int>(buffer.size())));
        if (count > 0)
            hint_.clear();
        return count;
    }
    std::size_t write(std::span<const char> bytes) override
    {
        ERR_clear_error();
        return checked(SSL_write(ssl_.get(), bytes.data(), static_cast<int>(bytes.size())));
    }

  private:
    bool must_wait(int result) const
    {
        const int error = SSL_get_error(ssl_.get(), result);
        return error == SSL_ERROR_WANT_READ || error == SSL_ERROR_WANT_WRITE;
    }

    // Returns what went wrong; empty: nothing.
    std::string shake_hands(Deadline deadline)
    {
        const WaitingSocket waiting(socket());
        int result = 0;
        while ((result = SSL_connect(ssl_.get())) != 1 && must_wait(result))
            if (!is_ready(SSL_want_write(ssl_.get()), deadline))
                return "no answer in time";
        if (result == 1)
            return "";
        const std::string problem = tls_problem();
        const long verdict = SSL_get_verify_result(ssl_.get());
        if (verdict != X509_V_OK && SSL_get_verify_mode(ssl_.get()) != SSL_VERIFY_NONE)
            return std::string("its certificate was not accepted: ") + X509_verify_cert_error_string(verdict);
        return "TLS handshake failed: " + problem;
    }

    std::size_t checked(int result) const
    {
        if (result > 0)
            return static_cast<std::size_t>(result);
        if (must_wait(result))
            return 0;
        throw ConnectionEnded("TLS: " + tls_problem() + hint_);
    }

    std::unique_ptr<SSL, decltype(&SSL_free)> ssl_{nullptr, SSL_free};
    std::string hint_; // for an error between the handshake and the broker's first reply
};

} // namespace

std::unique_ptr<ByteStream> open_stream(const Endpoint &endpoint, const std::optional<Tls> &tls,
                                        ByteStream::Deadline deadline)
{
    return tls ? std::make_unique<TlsStream>(endpoint, *tls, deadline)
               : std::make_unique<PlainStream>(endpoint, deadline);
}

} // namespace outbox::transport
