"""URL configuration."""

from django.urls import path
from pages import views

urlpatterns = [path("", views.home), path("statistics", views.statistics), path("ready", views.ready)]
