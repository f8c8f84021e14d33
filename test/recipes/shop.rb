# A Rails application with the manual's recipe. See docs/initiator_recipes.py for what it must write.
require "logger"
require "rails"
require "active_record/railtie"
require "action_controller/railtie"

User = Struct.new(:id)

class Current < ActiveSupport::CurrentAttributes
  attribute :user
end

class Shop < Rails::Application
  config.root = Dir.pwd
  config.eager_load = false
  config.enable_reloading = false
  config.secret_key_base = "test"
  config.logger = Logger.new($stderr, level: :warn)
  config.log_level = :warn
  config.action_dispatch.show_exceptions = :none
  class_eval File.read("recipe.rb")
end
Shop.initialize!
Shop.routes.draw { post "/issues", to: "issues#create" }

class Issue < ActiveRecord::Base; end

class IssuesController < ActionController::API
  before_action { Current.user = User.new(params[:user]) if params[:user].present? }

  def create
    row = { author: params[:user], title: params[:title] }
    issues = Issue.where(author: row[:author])
    Issue.create!(row)
    Issue.insert_all([row, row])
    issues.update_all(title: row[:title] * 2)
    Issue.connection.execute(Issue.sanitize_sql(["UPDATE issues SET title = :title WHERE author = :author;", row]))
    issues.delete_all
    head :ok
  end
end

rounds, title, *users = ARGV.map { |argument| argument.dup.force_encoding("UTF-8") }
users.map do |user|
  Thread.new { rounds.to_i.times { Rack::MockRequest.new(Shop).post("/issues", params: { user:, title: }) } }
end.each(&:join)
