// The baseline for webhooks: posts one prebuilt, unsigned body with libcurl, and prints the requests per second.
//   bare_http URL COUNT SIZE CONCURRENCY
#include <chrono>
#include <cstdio>
#include <string>

#include <curl/curl.h>

int main(int argc, char **argv)
{
    if (argc != 5)
        return 2;
    const long count = std::stol(argv[2]);
    const std::string body(std::stoul(argv[3]), 'x');
    CURLM *multi = curl_multi_init();
    curl_slist *headers = nullptr;
    for (const char *header :
         {"Expect:", "content-type: application/json", "webhook-id: 019ad735-847b-71c8-8e4f-5a6b7c8d9e0f",
          "webhook-timestamp: 1764547200", "webhook-signature: v1,0000000000000000000000000000000000000000000="})
        headers = curl_slist_append(headers, header);
    const auto began = std::chrono::steady_clock::now();
    long started = 0;
    for (; started < std::stol(argv[4]); ++started) {
        CURL *easy = curl_easy_init();
        curl_easy_setopt(easy, CURLOPT_URL, argv[1]);
        curl_easy_setopt(easy, CURLOPT_PROXY, "");
        curl_easy_setopt(easy, CURLOPT_NOSIGNAL, 1L);
        curl_easy_setopt(easy, CURLOPT_FAILONERROR, 1L);
        curl_easy_setopt(easy, CURLOPT_HTTPHEADER, headers);
        curl_easy_setopt(easy, CURLOPT_POSTFIELDS, body.c_str());
        curl_multi_add_handle(multi, easy);
    }
    for (long done = 0; done < count;) {
        int pending = 0;
        curl_multi_wait(multi, nullptr, 0, 1000, nullptr);
        curl_multi_perform(multi, &pending);
        while (const CURLMsg *message = curl_multi_info_read(multi, &pending)) {
            if (message->data.result != CURLE_OK)
                return 1;
            CURL *easy = message->easy_handle;
            curl_multi_remove_handle(multi, easy);
            ++done;
            if (started++ < count)
                curl_multi_add_handle(multi, easy);
        }
    }
    const std::chrono::duration<double> elapsed = std::chrono::steady_clock::now() - began;
    std::printf("%f\n", static_cast<double>(count) / elapsed.count());
}
