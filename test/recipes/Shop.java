// A Spring application with the manual's recipe. See docs/initiator_recipes.py for what it must write.
package shop;

import jakarta.persistence.Entity;
import jakarta.persistence.EntityManager;
import jakarta.persistence.GeneratedValue;
import jakarta.persistence.Id;
import jakarta.persistence.Table;
import java.util.Arrays;
import java.util.UUID;
import java.util.concurrent.CompletableFuture;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.security.authentication.TestingAuthenticationToken;
import org.springframework.security.core.context.SecurityContextHolder;
import org.springframework.transaction.support.TransactionTemplate;

@Entity
@Table(name = "issues")
class Issue {
    @Id @GeneratedValue UUID id;
    String author;
    String title;
}

@SpringBootApplication
public class Shop {
    static void write(EntityManager entities, String user, String title) {
        for (int i = 0; i < 3; i++) {
            var issue = new Issue();
            issue.author = user;
            issue.title = title;
            entities.persist(issue);
        }
        entities.createQuery("UPDATE Issue SET title = '' WHERE author = ?1").setParameter(1, user).executeUpdate();
        entities.createNativeQuery("UPDATE issues SET title = ?2 WHERE author = ?1")
                .setParameter(1, user).setParameter(2, title).executeUpdate();
        entities.createQuery("FROM Issue WHERE author = ?1", Issue.class).setParameter(1, user).getResultList()
                .forEach(entities::remove);
    }

    public static void main(String[] arguments) {
        try (var context = SpringApplication.run(Shop.class)) {
            var entities = context.getBean(EntityManager.class);
            var transactions = context.getBean(TransactionTemplate.class);
            Arrays.stream(arguments).skip(2).map(user -> CompletableFuture.runAsync(() -> {
                if (!user.isEmpty()) SecurityContextHolder.getContext().setAuthentication(new TestingAuthenticationToken(user, ""));
                for (int round = 0; round < Integer.parseInt(arguments[0]); round++)
                    transactions.executeWithoutResult(status -> write(entities, user, arguments[1]));
            }, task -> new Thread(task).start())).toList().forEach(CompletableFuture::join);
        }
    }
}
